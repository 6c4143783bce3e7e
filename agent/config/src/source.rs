//! Sources of settings: files, directories and flags.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::file::{self, KeyAction, action_for};
use crate::keys;
use crate::merged::{MergedSettings, Setting};
use crate::value::SettingValue;

/// Sources of settings.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// Whether to use the defaults of a development agent.
    pub dev: bool,
    /// Further defaults of a development agent.
    pub dev_extras: Vec<DevExtra>,
    /// Whether the agent stands in for Nomad. Then `false`, 0 and empty values in files override nothing where they do
    /// not in Nomad, and it may be neither server nor client.
    pub as_nomad: bool,
    /// Configuration files, and directories of them. Of a directory, `.hcl` and `.json` files are read in lexical
    /// order.
    pub files: Vec<PathBuf>,
    /// Flags from the command line.
    pub flags: Vec<Flag>,
}

/// What a development agent is prepared for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DevExtra {
    /// Ports of tasks are on the machine's network, where groups with a network of their own reach them.
    Connect,
    /// Logins at a development agent of Consul.
    Consul,
    /// Logins at a development server of Vault.
    Vault,
}

impl DevExtra {
    const fn settings(self) -> &'static str {
        match self {
            Self::Connect => "",
            Self::Consul => "consul {\n service_identity {}\n task_identity {}\n}",
            Self::Vault => "vault {\n enabled = true\n address = \"http://127.0.0.1:8200\"\n}",
        }
    }
}

/// A flag that sets a key.
#[derive(Debug, Clone)]
pub struct Flag {
    /// Name on the command line, such as `-bind`.
    pub name: &'static str,
    /// Key that it sets, such as `bind_addr`.
    pub key: &'static str,
    /// Value: one element of a list, or `key=value` for a map.
    pub value: String,
}

/// Reads all sources in order. Returns the files that were read.
pub(crate) fn read(sources: &Sources, merged: &mut MergedSettings) -> Vec<PathBuf> {
    for extra in &sources.dev_extras {
        file::read(Path::new("development.hcl"), extra.settings().as_bytes(), false, merged);
    }
    let mut read = Vec::new();
    for path in &sources.files {
        match files_of(path) {
            Ok(files) => {
                for file in files {
                    match fs::read(&file) {
                        Ok(bytes) => {
                            file::read(&file, &bytes, sources.as_nomad, merged);
                            read.push(file);
                        }
                        Err(error) => merged.problems.push(format!("cannot read {}: {error}", file.display())),
                    }
                }
            }
            Err(error) => merged.problems.push(format!("cannot read {}: {error}", path.display())),
        }
    }
    for flag in &sources.flags {
        apply(flag, merged);
    }
    read
}

fn apply(flag: &Flag, merged: &mut MergedSettings) {
    let Flag { name, key, value } = flag;
    let known = keys::find(key).expect("every flag names a key of the table");
    let value = match SettingValue::parse(value, known.kind) {
        Ok(value) => value,
        Err(message) => return merged.problems.push(format!("{name} {message}")),
    };
    match action_for(known.support, name, &value) {
        KeyAction::Apply => {
            if key.starts_with("consul.") {
                merged.add_block("consul");
            }
            let cluster = key.starts_with("vault.").then_some("default");
            merged.set(key, cluster, Setting { value, origin: (*name).to_owned() });
        }
        KeyAction::Ignore => {}
        KeyAction::Warn(message) => merged.warnings.push(message),
        KeyAction::Reject(message) => merged.problems.push(message),
    }
}

/// The file itself, or the configuration files of a directory in lexical order.
fn files_of(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        let hidden = file.file_name().is_none_or(|name| name.to_string_lossy().starts_with('.'));
        let known = file.extension().is_some_and(|extension| extension == "hcl" || extension == "json");
        if known && !hidden && file.is_file() {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}
