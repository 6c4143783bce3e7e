//! The table of all configuration keys, with their types and how far they are supported.

mod agent;
mod artifacts_and_templates;
mod audit;
mod autoscaler;
mod backup;
mod client;
mod consul;
mod ignored;
mod ingress;
mod keyring;
mod server;
mod telemetry;
mod ui;
mod vault;

/// The type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// True or false.
    Bool,
    /// An integer.
    Int,
    /// A number.
    Float,
    /// A string.
    Text,
    /// A duration such as `"30s"`.
    Duration,
    /// A size such as `"10MB"`.
    Bytes,
    /// A list of strings. Later sources add elements.
    List,
    /// A map of strings. Later sources add entries.
    Map,
}

/// How far a key is supported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// The key has this effect, described with its default for `docs/configuration.md`.
    Supported(&'static str),
    /// Accepted silently, because orch always behaves as if it were set.
    Redundant,
    /// Accepted with a warning that gives this reason.
    Ignored(&'static str),
    /// Rejected with this reason, unless its value is false, zero or empty.
    Refused(&'static str),
}

/// A configuration key.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    /// Name within its section.
    pub name: &'static str,
    /// Type of its value.
    pub kind: Kind,
    /// How far it is supported.
    pub support: Support,
}

/// Whether the blocks of a section have a label.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockLabel {
    /// No label. Repeated blocks are merged.
    None,
    /// A name; there can be several blocks.
    Name,
    /// An optional name; there can be several blocks.
    OptionalName,
}

/// The content of a section, or how it is treated as a whole.
#[derive(Debug, Clone, Copy)]
pub enum SectionContents {
    /// Keys that are read one by one.
    Keys(&'static [Key]),
    /// Accepted with one warning that gives this reason. Keys that are not in the list are errors.
    Ignored(&'static str, &'static [&'static str]),
    /// Rejected with this reason.
    Refused(&'static str),
    /// The configuration of a driver, which the driver itself checks.
    Plugin,
}

/// A block, or the top level of a file.
#[derive(Debug, Clone, Copy)]
pub struct Section {
    /// Path such as `server.server_join`; empty for the top level.
    pub path: &'static str,
    /// Whether its blocks have a label.
    pub label: BlockLabel,
    /// Its content.
    pub contents: SectionContents,
}

/// All sections. Each one follows its parent.
pub fn sections() -> impl Iterator<Item = &'static Section> {
    agent::SECTIONS
        .iter()
        .chain(telemetry::SECTIONS)
        .chain(server::SECTIONS)
        .chain(backup::SECTIONS)
        .chain(autoscaler::SECTIONS)
        .chain(keyring::SECTIONS)
        .chain(vault::SECTIONS)
        .chain(consul::SECTIONS)
        .chain(audit::SECTIONS)
        .chain(ui::SECTIONS)
        .chain(client::SECTIONS)
        .chain(ingress::SECTIONS)
        .chain(artifacts_and_templates::SECTIONS)
        .chain(ignored::SECTIONS)
}

/// Finds a key by its path, such as `server.bootstrap_expect`.
pub fn find(path: &str) -> Option<&'static Key> {
    let (section, name) = path.rsplit_once('.').unwrap_or(("", path));
    sections().filter(|candidate| candidate.path == section).find_map(|section| match section.contents {
        SectionContents::Keys(keys) => keys.iter().find(|key| key.name == name),
        SectionContents::Ignored(..) | SectionContents::Refused(_) | SectionContents::Plugin => None,
    })
}

const fn supported(name: &'static str, kind: Kind, about: &'static str) -> Key {
    Key { name, kind, support: Support::Supported(about) }
}

const fn redundant(name: &'static str, kind: Kind) -> Key {
    Key { name, kind, support: Support::Redundant }
}

const fn ignored(name: &'static str, kind: Kind, why: &'static str) -> Key {
    Key { name, kind, support: Support::Ignored(why) }
}

const fn refused(name: &'static str, kind: Kind, why: &'static str) -> Key {
    Key { name, kind, support: Support::Refused(why) }
}

const fn keys(path: &'static str, keys: &'static [Key]) -> Section {
    Section { path, label: BlockLabel::None, contents: SectionContents::Keys(keys) }
}

const fn unbuilt(path: &'static str, label: BlockLabel, why: &'static str, names: &'static [&'static str]) -> Section {
    Section { path, label, contents: SectionContents::Ignored(why, names) }
}
