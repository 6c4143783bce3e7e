//! The `/etc/resolv.conf` and `/etc/hosts` of tasks that do not resolve names as the host does.

use std::fmt::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt};
use std::path::{Path, PathBuf};

use orch_model::job::DnsConfig;

use crate::error::Error;
use crate::spec::{TaskDirs, TaskSpec};

/// The path of the resolver's configuration, on the host and in tasks.
pub const FILE: &str = "/etc/resolv.conf";

/// Writes the file for `dns` to a directory that the task cannot change, and returns its path. Missing settings are those of
/// the host. Blocks on the disk.
pub fn write(dns: &DnsConfig, dirs: &TaskDirs) -> Result<PathBuf, Error> {
    // If the file is missing, the host has no name servers to inherit.
    let host = std::fs::read_to_string(FILE).unwrap_or_default();
    write_private("resolv.conf", &text(dns, &host), dirs)
}

/// The path of the table of host names, on the host and in tasks.
pub const HOSTS: &str = "/etc/hosts";

/// Writes the host's table with the `hostname` of a task's network added; `None` without such a name. Blocks on the disk.
pub fn write_hosts(spec: &TaskSpec) -> Result<Option<PathBuf>, Error> {
    let own = spec.network.as_ref().and_then(|network| Some((network.own_address(), network.hostname.as_ref()?)));
    let Some((address, name)) = own else { return Ok(None) };
    let host = std::fs::read_to_string(HOSTS).unwrap_or_default();
    write_private("hosts", &format!("{host}\n{address} {name}\n"), &spec.dirs).map(Some)
}

/// Writes a file that the task can read, but not change.
pub fn write_private(name: &str, text: &str, dirs: &TaskDirs) -> Result<PathBuf, Error> {
    let directory = dirs.task.join("private");
    let file = directory.join(name);
    let written = match std::fs::DirBuilder::new().mode(0o700).create(&directory) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => Err(error),
        Ok(()) | Err(_) => replace(&file, text),
    };
    written
        .map(|()| file.clone())
        .map_err(|error| Error::failed(format!("{} cannot be written", file.display()), error))
}

/// Creates the file anew: a task of an earlier version may have left a symbolic link in its place.
fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    // If it stays, creating it fails.
    drop(std::fs::remove_file(path));
    let mut file = std::fs::File::create_new(path)?;
    file.set_permissions(PermissionsExt::from_mode(0o644))?;
    std::io::Write::write_all(&mut file, text.as_bytes())
}

/// Formats `dns` for the resolver. Missing settings are taken from the host's file.
fn text(dns: &DnsConfig, host: &str) -> String {
    let mut text = String::new();
    let of_host = |words: &[&str]| -> Vec<String> {
        let lines = host.lines().filter_map(|line| line.split_once([' ', '\t']));
        let values = lines.filter(|(word, _)| words.contains(word)).map(|(_, value)| value.trim().to_owned());
        values.filter(|value| !value.is_empty()).collect()
    };
    let servers = if dns.servers.is_empty() { of_host(&["nameserver"]) } else { dns.servers.clone() };
    for server in servers {
        // Writing to a string cannot fail.
        let _infallible = writeln!(text, "nameserver {server}");
    }
    for (word, given, on_host) in
        [("search", &dns.searches, &["search", "domain"][..]), ("options", &dns.options, &["options"])]
    {
        // The last line of a kind is the effective one.
        let value = if given.is_empty() { of_host(on_host).pop() } else { Some(given.join(" ")) };
        if let Some(value) = value {
            let _infallible = writeln!(text, "{word} {value}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str =
        "# made by a machine\nnameserver 192.0.2.1\nnameserver 192.0.2.2\nsearch old.example\nsearch lan.example\n";

    fn dns(servers: &[&str], searches: &[&str], options: &[&str]) -> DnsConfig {
        let [servers, searches, options] =
            [servers, searches, options].map(|texts| texts.iter().map(|text| (*text).to_owned()).collect());
        DnsConfig { servers, searches, options }
    }

    #[test]
    fn name_servers_searches_and_options_are_written() {
        let all = dns(&["10.0.0.1", "10.0.0.2"], &["a.example", "b.example"], &["ndots:2"]);
        let expected = "nameserver 10.0.0.1\nnameserver 10.0.0.2\nsearch a.example b.example\noptions ndots:2\n";
        assert_eq!(text(&all, HOST), expected);
    }

    #[test]
    fn missing_settings_are_taken_from_the_host() {
        let servers = "nameserver 192.0.2.1\nnameserver 192.0.2.2\n";
        assert_eq!(text(&dns(&[], &["a.example"], &[]), HOST), format!("{servers}search a.example\n"));
        assert_eq!(text(&dns(&[], &[], &["rotate"]), HOST), format!("{servers}search lan.example\noptions rotate\n"));
        assert_eq!(text(&dns(&["10.0.0.1"], &[], &[]), HOST), "nameserver 10.0.0.1\nsearch lan.example\n");
        assert_eq!(text(&dns(&["10.0.0.1"], &[], &[]), ""), "nameserver 10.0.0.1\n");
    }
}
