//! Reads a configuration file according to the table of keys.

use std::path::Path;

use orch_hcl::{Block, BodyReader, Diagnostic, Diagnostics, FileAccess, Labels, Scope, Severity, Source, UnknownRoots};

use crate::keys::{self, BlockLabel, Key, Section, SectionContents, Support};
use crate::merged::{MergedSettings, PluginBlock, Setting};
use crate::stand_in;
use crate::value::SettingValue;

/// Reads a file into `merged`, which also collects its errors and warnings with their positions.
pub(crate) fn read(path: &Path, bytes: &[u8], as_nomad: bool, merged: &mut MergedSettings) {
    let name = path.display().to_string();
    let source = match Source::from_bytes(name, bytes) {
        Ok(source) => source,
        Err(diagnostic) => return merged.problems.push(diagnostic.to_string()),
    };
    let document = match orch_hcl::parse_hcl1(source) {
        Ok(document) => document,
        Err(diagnostics) => return report(diagnostics, merged),
    };
    let diagnostics = Diagnostics::new();
    // HCL 1 has no expressions, so `${attr.x}` in a string is literal.
    let unknown = if document.has_bare_names() { UnknownRoots::Error } else { UnknownRoots::KeepLiteral };
    let scope = Scope::new(unknown, FileAccess::Disabled);
    let top = document.reader(&scope, &diagnostics);
    for section in keys::sections().filter(|section| section.path.is_empty()) {
        if let SectionContents::Keys(table) = section.contents {
            FileReader { merged, as_nomad }.keys(top, "", None, table);
            break;
        }
    }
    report(diagnostics, merged);
}

/// Adds errors and warnings to `merged`, in the order of the file.
fn report(diagnostics: Diagnostics, merged: &mut MergedSettings) {
    let mut findings = diagnostics.into_vec();
    findings.sort_by_key(|finding| (finding.line, finding.column));
    for diagnostic in findings {
        match diagnostic.severity {
            Severity::Error => merged.problems.push(diagnostic.to_string()),
            Severity::Warning => {
                let Diagnostic { file, line, column, message, .. } = diagnostic;
                merged.warnings.push(format!("{file}:{line}:{column}: {message}"));
            }
        }
    }
}

struct FileReader<'m> {
    merged: &'m mut MergedSettings,
    as_nomad: bool,
}

impl FileReader<'_> {
    fn keys(&mut self, mut body: BodyReader<'_>, path: &'static str, label: Option<&str>, table: &'static [Key]) {
        for key in table {
            if let Some(value) = SettingValue::read(&mut body, key.name, key.kind) {
                self.key(&body, path, label, key, value);
            }
        }
        for section in keys::sections() {
            if let Some(name) = child_of(path, section.path) {
                self.section(&mut body, name, label, section);
            }
        }
        body.finish();
    }

    fn key(&mut self, body: &BodyReader<'_>, path: &'static str, label: Option<&str>, key: &Key, value: SettingValue) {
        let shown = if path.is_empty() { key.name.to_owned() } else { format!("{path}.{}", key.name) };
        if self.as_nomad && stand_in::is_absent(&shown, &value) {
            return;
        }
        let span = body.place_of(key.name);
        match action_for(key.support, &shown, &value) {
            KeyAction::Apply => self.merged.set(&shown, label, Setting { value, origin: origin(body, span.start) }),
            KeyAction::Ignore => {}
            KeyAction::Warn(message) => body.warning(span, message),
            KeyAction::Reject(message) => body.error(span, message),
        }
    }

    /// Reads the blocks of a section. `parent` is the label of the block that they are in.
    fn section(&mut self, body: &mut BodyReader<'_>, name: &str, parent: Option<&str>, section: &'static Section) {
        let blocks: Vec<Block<'_>> = match section.label {
            // Repeated blocks are merged, like those of several files.
            BlockLabel::None => body.blocks(name),
            BlockLabel::Name => body.blocks_with(name, Labels::Exactly(&["name"])),
            BlockLabel::OptionalName => body.blocks_with(name, Labels::Optional("name")),
        };
        for block in blocks {
            let mut inner = block.reader();
            match section.contents {
                SectionContents::Keys(_)
                    if section.path == "consul" && cluster_name(&block, &mut inner) != "default" =>
                {
                    body.warning(
                        block.span(),
                        format!("{} has no effect: only the cluster `default` is used", block.title()),
                    );
                }
                SectionContents::Keys(table) => {
                    self.merged.add_block(section.path);
                    let own = matches!(section.label, BlockLabel::Name).then(|| block.label(0).to_owned());
                    let mut label = own.or_else(|| parent.map(str::to_owned));
                    if section.path == "vault" {
                        let own = cluster_name(&block, &mut inner);
                        self.merged.vaults.entry(own.clone()).or_default();
                        label = Some(own);
                    }
                    if section.path == "ingress.servers_transport" {
                        self.merged.transports.entry(block.label(0).to_owned()).or_default();
                    }
                    if section.path == "keyring" {
                        // There can be several blocks of one provider.
                        let name = inner.opt_string("name").filter(|name| !name.is_empty());
                        let provider = block.label(0);
                        let own = name.map_or_else(|| provider.to_owned(), |name| format!("{provider}.{name}"));
                        self.merged.keyrings.entry(own.clone()).or_default();
                        label = Some(own);
                    }
                    if section.path == "autoscaler.pool" {
                        self.merged.scaled_pools.entry(block.label(0).to_owned()).or_default();
                    }
                    if section.path == "autoscaler.pool.target" {
                        let value = SettingValue::Text(block.label(0).to_owned());
                        let origin = origin(body, block.span().start);
                        self.merged.set(section.path, parent, Setting { value, origin });
                        label = parent.map(str::to_owned);
                    }
                    self.keys(inner, section.path, label.as_deref(), table);
                }
                SectionContents::Ignored(why, names) => {
                    inner.allow(names);
                    inner.finish();
                    body.warning(block.span(), format!("{} has no effect: {why}", block.title()));
                }
                // Blocks that are switched off need no support.
                SectionContents::Refused(_)
                    if ["enabled", "active"].iter().any(|key| inner.opt_bool(key) == Some(false)) => {}
                SectionContents::Refused(why) => {
                    body.error(block.span(), format!("{} is refused: {why}", block.title()))
                }
                SectionContents::Plugin => self.plugin(inner, &block),
            }
        }
    }

    fn plugin(&mut self, mut body: BodyReader<'_>, block: &Block<'_>) {
        let args = body.opt_string_list("args").unwrap_or_default();
        let config = body.opt_free_form("config").unwrap_or_default();
        let config = config.into_iter().map(|(key, value)| (key, value.to_json())).collect();
        self.merged.plugin_blocks.push(PluginBlock { label: block.label(0).to_owned(), args, config });
        body.finish();
    }
}

/// File, line and column of a byte offset.
fn origin(body: &BodyReader<'_>, offset: usize) -> String {
    let position = body.source().position(offset);
    format!("{}:{}:{}", body.source().name(), position.line, position.column)
}

/// The cluster that a `vault` or `consul` block is about.
fn cluster_name(block: &Block<'_>, body: &mut BodyReader<'_>) -> String {
    let name = body.opt_string("name").unwrap_or_default();
    [block.label(0), &name].into_iter().find(|name| !name.is_empty()).unwrap_or("default").to_owned()
}

/// The last component of `path`, if it is a direct child of `parent`.
fn child_of(parent: &str, path: &'static str) -> Option<&'static str> {
    let name = if parent.is_empty() { path } else { path.strip_prefix(parent)?.strip_prefix('.')? };
    (!name.is_empty() && !name.contains('.')).then_some(name)
}

/// Treatment of a configured key.
pub(crate) enum KeyAction {
    Apply,
    Ignore,
    Warn(String),
    Reject(String),
}

/// Decides how to treat a key, which messages call `shown`, with this value.
pub(crate) fn action_for(support: Support, shown: &str, value: &SettingValue) -> KeyAction {
    match support {
        Support::Supported(_) => KeyAction::Apply,
        Support::Redundant => KeyAction::Ignore,
        Support::Ignored(why) => KeyAction::Warn(format!("`{shown}` has no effect: {why}")),
        Support::Refused(why) if value.is_set() => KeyAction::Reject(format!("`{shown}` is refused: {why}")),
        Support::Refused(_) => KeyAction::Ignore,
    }
}
