//! `metadata.hcl`: the name of a pack, and the packs that it depends on.

use std::collections::BTreeMap;

use orch_hcl::{Block, Diagnostics, FileAccess, Labels, Scope, Source, UnknownRoots};

use crate::error::Error;

/// The file that makes a folder a pack.
pub const METADATA_FILE: &str = "metadata.hcl";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    pub name: String,
    pub description: String,
    pub version: String,
    pub app_url: String,
    /// The attributes of the blocks `app`, `pack` and `integration`, which templates read with `meta`.
    pub(crate) blocks: BTreeMap<String, BTreeMap<String, orch_hcl::Value>>,
    pub dependencies: Vec<Dependency>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dependency {
    /// The name of its folder in `deps`.
    pub name: String,
    /// The name by which values and templates refer to it.
    pub alias: String,
    /// From where `deps vendor` fetches it.
    pub source: String,
    pub reference: String,
    pub is_enabled: bool,
}

impl Metadata {
    /// # Errors
    /// The mistakes in the file.
    pub fn read(source: Source) -> Result<Self, Error> {
        let document = orch_hcl::parse(source)?;
        let diagnostics = Diagnostics::new();
        let scope = Scope::new(UnknownRoots::Error, FileAccess::Disabled);
        let mut top = document.reader(&scope, &diagnostics);
        let mut metadata = Self::default();
        if let Some(app) = top.at_most_one("app") {
            metadata.app_url = app.reader().opt_string("url").unwrap_or_default();
            metadata.blocks.insert("app".to_owned(), app.to_free_form());
        }
        match top.at_most_one("pack") {
            Some(pack) => {
                let mut body = pack.reader();
                metadata.name = folder_name(&pack, body.require_string("name"));
                metadata.description = body.opt_string("description").unwrap_or_default();
                metadata.version = body.opt_string("version").unwrap_or_default();
                metadata.blocks.insert("pack".to_owned(), pack.to_free_form());
            }
            None => top.error(top.span(), "a pack needs a block `pack` with its `name`"),
        }
        if let Some(integration) = top.at_most_one("integration") {
            metadata.blocks.insert("integration".to_owned(), integration.to_free_form());
        }
        for block in top.blocks_with("dependency", Labels::Exactly(&["name"])) {
            let dependency = read_dependency(&block);
            if metadata.dependencies.iter().any(|other| other.alias == dependency.alias) {
                block.error("two dependencies have this name: give one an `alias`");
            }
            metadata.dependencies.push(dependency);
        }
        top.finish();
        if diagnostics.has_errors() { Err(diagnostics.into()) } else { Ok(metadata) }
    }
}

fn read_dependency(block: &Block<'_>) -> Dependency {
    let mut body = block.reader();
    let name = folder_name(block, Some(block.label(0).to_owned()));
    let alias = body.opt_string("alias").filter(|alias| !alias.is_empty()).unwrap_or_else(|| name.clone());
    let dependency = Dependency {
        name,
        alias: folder_name(block, Some(alias)),
        source: body.opt_string("source").unwrap_or_default(),
        reference: body.opt_string("ref").unwrap_or_default(),
        is_enabled: body.opt_bool("enabled").unwrap_or(true),
    };
    body.allow(&["name"]);
    body.finish();
    dependency
}

/// These names become folders, in `deps` and below `-to-dir`.
fn folder_name(block: &Block<'_>, name: Option<String>) -> String {
    let Some(name) = name else { return String::new() };
    let is_separator = |letter: char| letter == '/' || letter.is_control();
    if ["", ".", ".."].contains(&name.as_str()) || name.len() > 128 || name.contains(is_separator) {
        block.error("its name must be usable for a folder: 1 to 128 bytes without `/`, and neither `.` nor `..`");
    }
    name
}
