//! Settings that server, client and HTTP API share.

use std::path::{Path, PathBuf};

use crate::addresses::{Addresses, addresses};
use crate::host::Host;
use crate::merged::MergedSettings;

/// Settings that all parts of the agent share.
pub(crate) struct CommonSettings<'h> {
    pub(crate) name: String,
    pub(crate) region: String,
    pub(crate) datacenter: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) addresses: Addresses,
    pub(crate) host: &'h Host,
    /// Whether it is a development agent.
    pub(crate) dev: bool,
}

impl<'h> CommonSettings<'h> {
    /// Reads the settings. `scratch` is the data directory of a development agent for which none is configured.
    pub(crate) fn read(merged: &mut MergedSettings, host: &'h Host, dev: bool, scratch: Option<&Path>) -> Self {
        check_names(merged);
        let or = |path, usual: &str| merged.text(path).unwrap_or(usual).to_owned();
        let name = or("name", &host.hostname);
        let region = or("region", "global");
        let datacenter = or("datacenter", "dc1");
        let data_dir = data_dir(merged, scratch);
        Self { name, region, datacenter, data_dir, addresses: addresses(merged, host, dev), host, dev }
    }
}

fn check_names(merged: &mut MergedSettings) {
    for path in ["region", "datacenter", "name"] {
        let wrong = |c: char| c == '\0' || c.is_whitespace() || c == '/';
        if let Some(text) = merged.text(path)
            && (text.contains(wrong) || (path == "datacenter" && text.contains('*')))
        {
            let text = text.to_owned();
            merged.reject(path, format_args!("must not contain spaces, slashes or wildcards: {text:?}"));
        }
    }
}

fn data_dir(merged: &mut MergedSettings, scratch: Option<&Path>) -> PathBuf {
    if let Some(scratch) = scratch {
        return scratch.to_owned();
    }
    let Some(directory) = merged.text("data_dir").map(PathBuf::from) else {
        merged
            .problems
            .push("`data_dir` is missing: set the data directory in a configuration file or with -data-dir".to_owned());
        return PathBuf::new();
    };
    for path in ["data_dir", "server.data_dir", "client.state_dir", "client.alloc_dir", "client.host_volumes_dir"] {
        if let Some(text) = merged.text(path)
            && !Path::new(text).is_absolute()
        {
            let text = text.to_owned();
            merged.reject(path, format_args!("must be an absolute path, not {text:?}"));
        }
    }
    directory
}
