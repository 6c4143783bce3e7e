//! Network shares, which nodes mount without a plugin's task.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::VolumeSecrets;

/// No job may run a plugin whose ID begins with this.
pub const BUILT_IN_PREFIX: &str = "builtin-";

/// Size limit of the options of a mount. The kernel cuts them at 4 KiB.
const MAX_OPTION_BYTES: usize = 3000;

/// Jobs can override mount flags. With these flags, a job could reach another share, send its password elsewhere, or
/// gain privileges.
const FORBIDDEN_FLAGS: [&str; 19] = [
    "addr",
    "ip",
    "mountaddr",
    "mounthost",
    "source",
    "unc",
    "target",
    "path",
    "prefixpath",
    "user",
    "username",
    "pass",
    "password",
    "credentials",
    "multiuser",
    "suid",
    "dev",
    "bind",
    "remount",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    Nfs,
    Smb,
}

impl Protocol {
    pub const ALL: [Self; 2] = [Self::Nfs, Self::Smb];

    /// `None` for a plugin that is a task.
    pub fn of_plugin(id: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.plugin_id() == id)
    }

    /// What a node needs for a plugin that is built in, as an addition to a sentence. Empty for other plugins.
    pub fn requirements_hint(plugin: &str) -> String {
        let hint =
            |protocol: Self| format!(" (it needs an agent as root, and {} in the kernel)", protocol.file_system());
        Self::of_plugin(plugin).map(hint).unwrap_or_default()
    }

    pub const fn plugin_id(self) -> &'static str {
        match self {
            Self::Nfs => "builtin-nfs",
            Self::Smb => "builtin-smb",
        }
    }

    /// The kernel's name for the file system.
    pub const fn file_system(self) -> &'static str {
        match self {
            Self::Nfs => "nfs",
            Self::Smb => "cifs",
        }
    }
}

/// A directory on a file server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub protocol: Protocol,
    /// A host name or an address.
    pub server: String,
    /// The export or share, without slashes around it.
    pub share: String,
    /// The volume's directory in the share; empty for the whole share.
    pub subdir: String,
    /// Mode of a directory that is created.
    pub mode: u32,
}

impl Share {
    /// Reads the keys of Kubernetes' NFS plugin, whose case does not matter. `subdir` is the default for that key.
    pub fn parse(protocol: Protocol, keys: &BTreeMap<String, String>, subdir: &str) -> Result<Self, String> {
        let known = ["server", "share", "subDir", "mountPermissions"];
        if let Some(key) = keys.keys().find(|key| !known.iter().any(|known| known.eq_ignore_ascii_case(key))) {
            return Err(format!("{} has no key {key:?}: it has {}", protocol.plugin_id(), known.join(", ")));
        }
        let get =
            |name: &str| keys.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str());
        let required =
            |name: &str| get(name).filter(|value| !value.is_empty()).ok_or_else(|| format!("`{name}` is missing"));
        let server = required("server")?.trim_matches(['[', ']']).to_ascii_lowercase();
        let is_name =
            server.len() < 254 && server.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter));
        if !is_name && server.parse::<IpAddr>().is_err() {
            return Err(format!(
                "`server` must be a host name or an address, not {server:?}; a port is the mount flag `port=`"
            ));
        }
        let share = path("share", required("share")?)?;
        let subdir = path("subDir", get("subDir").unwrap_or(subdir))?;
        if protocol == Protocol::Smb && share.is_empty() {
            return Err("`share` must be the name of a share".into());
        }
        let mode = u32::from_str_radix(get("mountPermissions").unwrap_or("777"), 8).ok().filter(|mode| *mode <= 0o7777);
        Ok(Self {
            protocol,
            server,
            share,
            subdir,
            mode: mode.ok_or("`mountPermissions` must be a mode such as 0770")?,
        })
    }

    /// The canonical context: equal for all spellings of a directory, so that the directory is not registered twice.
    pub fn context(&self) -> BTreeMap<String, String> {
        let pairs =
            [("server", self.server.clone()), ("share", format!("/{}", self.share)), ("subDir", self.subdir.clone())];
        pairs.into_iter().filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// The source for mount(2), which is also the volume's external ID.
    pub fn source(&self) -> String {
        let parts: Vec<_> =
            [self.share.as_str(), self.subdir.as_str()].into_iter().filter(|part| !part.is_empty()).collect();
        match (self.protocol, &self.server, parts.join("/")) {
            (Protocol::Nfs, server, path) if server.contains(':') => format!("[{server}]:/{path}"),
            (Protocol::Nfs, server, path) => format!("{server}:/{path}"),
            (Protocol::Smb, server, path) => format!("//{server}/{path}"),
        }
    }

    /// The options of a mount, without the server's address. They contain the password. Later options override earlier
    /// ones.
    pub fn options(&self, secrets: &VolumeSecrets) -> Result<Vec<String>, String> {
        let flags = secrets.mount_flags.reveal().iter().flat_map(|flags| flags.split(',')).map(str::trim);
        let flags: Vec<_> = flags.filter(|flag| !flag.is_empty()).collect();
        let names: Vec<_> = flags.iter().map(|flag| flag.split('=').next().unwrap_or(flag)).collect();
        if let Some(name) = names.iter().find(|name| FORBIDDEN_FLAGS.contains(&name.to_ascii_lowercase().as_str())) {
            return Err(format!("the mount flag {name:?} is not possible with {}", self.protocol.plugin_id()));
        }
        let has_version = names.iter().any(|name| matches!(*name, "vers" | "nfsvers"));
        let defaults: &[&str] = match self.protocol {
            Protocol::Nfs if has_version => &["hard"],
            Protocol::Nfs => &["vers=4.1", "hard"],
            // The server decides on access. Tasks run as any user.
            Protocol::Smb => &["dir_mode=0777", "file_mode=0666"],
        };
        let given = defaults.iter().chain(&flags).map(|option| (*option).to_owned());
        let options: Vec<_> = given.chain(self.login(secrets.values.reveal())?).collect();
        let text = options.join(",");
        if text.len() > MAX_OPTION_BYTES || text.contains('\0') {
            return Err(format!(
                "mount flags and secrets must have at most {MAX_OPTION_BYTES} bytes, and no zero byte"
            ));
        }
        Ok(options)
    }

    fn login(&self, secrets: &BTreeMap<String, String>) -> Result<Vec<String>, String> {
        let is_known = |key: &str| self.protocol == Protocol::Smb && matches!(key, "username" | "password" | "domain");
        if let Some(key) = secrets.keys().find(|key| !is_known(key)) {
            return Err(format!(
                "the secret {key:?} has no use: builtin-smb takes username, password and domain, and builtin-nfs none"
            ));
        }
        if self.protocol == Protocol::Nfs {
            return Ok(Vec::new());
        }
        if !secrets.contains_key("username") {
            return if secrets.is_empty() {
                Ok(vec!["username=".into(), "password=".into()])
            } else {
                Err("the secret `username` is missing".into())
            };
        }
        let mut options = Vec::new();
        // The password comes last: the kernel takes two commas in it for one.
        for (key, value) in
            ["domain", "username", "password"].into_iter().filter_map(|key| Some((key, secrets.get(key)?)))
        {
            if value.starts_with(',') || key != "password" && value.contains(',') {
                return Err(format!("the kernel cannot take this comma in the secret `{key}`"));
            }
            options.push(format!("{key}={}", value.replace(',', ",,")));
        }
        Ok(options)
    }
}

/// A path without leading and trailing slashes.
fn path(key: &str, given: &str) -> Result<String, String> {
    let parts: Vec<_> = given.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if parts.contains(&"..")
        || given.contains(|letter: char| letter == '\\' || letter.is_control())
        || given.len() > 1000
    {
        return Err(format!("`{key}` must be a path of at most 1,000 bytes, without `..` and backslashes"));
    }
    Ok(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Secret;

    fn map(pairs: &str) -> BTreeMap<String, String> {
        pairs
            .split(' ')
            .filter_map(|pair| pair.split_once('='))
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    }

    /// The source and the options.
    fn mount(protocol: Protocol, keys: &str, flags: &str, secrets: &str) -> Result<String, String> {
        let share = Share::parse(protocol, &map(keys), "")?;
        let secrets = VolumeSecrets { values: Secret::new(map(secrets)), mount_flags: Secret::new(vec![flags.into()]) };
        Ok(format!("{} {}", share.source(), share.options(&secrets)?.join(",")))
    }

    #[test]
    fn a_share_becomes_the_arguments_of_mount() {
        use Protocol::{Nfs, Smb};
        for (protocol, keys, flags, secrets, expected) in [
            (Nfs, "server=NAS share=/export//media/", "", "", "nas:/export/media vers=4.1,hard"),
            (Nfs, "server=[fd00::1] share=/ subdir=a", "nfsvers=3, nolock", "", "[fd00::1]:/a hard,nfsvers=3,nolock"),
            (Smb, "server=nas share=media", "", "", "//nas/media dir_mode=0777,file_mode=0666,username=,password="),
            (
                Smb,
                "server=nas share=m subDir=a",
                "uid=7",
                "username=u password=a,ip=b",
                "//nas/m/a dir_mode=0777,file_mode=0666,uid=7,username=u,password=a,,ip=b",
            ),
        ] {
            assert_eq!(mount(protocol, keys, flags, secrets).unwrap(), expected);
        }
    }

    #[test]
    fn nothing_leads_to_another_server_or_directory() {
        for (keys, flags, secrets, expected) in [
            ("share=a", "", "", "`server` is missing"),
            ("server=a,ip=b share=a", "", "", "must be a host name"),
            ("server=a share=a subDir=b/../..", "", "", "without `..`"),
            ("server=a share=a path=b", "", "", "has no key \"path\""),
            ("server=a share=a", "ro,IP=10.0.0.9", "", "flag \"IP\" is not possible"),
            ("server=a share=a", "", "username=u,ip=b", "cannot take this comma"),
            ("server=a share=a", "", "user=u", "the secret \"user\" has no use"),
        ] {
            let error = mount(Protocol::Smb, keys, flags, secrets).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
