//! The `/etc/resolv.conf` and `/etc/hosts` of tasks that do not resolve names as the host does.

use std::fmt::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt};
use std::path::{Path, PathBuf};

use orch_model::job::DnsConfig;

use crate::error::Error;
use crate::spec::{TaskDirs, TaskNetwork, TaskSpec};

/// The path of the resolver's configuration, on the host and in tasks.
pub const FILE: &str = "/etc/resolv.conf";

/// The words that begin a line with search domains.
const SEARCH: &[&str] = &["search", "domain"];

/// Writes the file for `dns` to a directory that the task cannot change, and returns its path. Missing settings come
/// from the host. Blocks on the disk.
pub fn write(dns: &DnsConfig, dirs: &TaskDirs) -> Result<PathBuf, Error> {
    // If the file is missing, the host has no name servers to inherit.
    let host = std::fs::read_to_string(FILE).unwrap_or_default();
    write_private("resolv.conf", &text(dns, &host), dirs)
}

/// The path of the table of host names, on the host and in tasks.
pub const HOSTS: &str = "/etc/hosts";

/// Writes the host's table with the names of a task's network added; `None` without such names. Blocks on the disk.
pub fn write_hosts(spec: &TaskSpec) -> Result<Option<PathBuf>, Error> {
    let has_names = |network: &&TaskNetwork| {
        network.hostname.is_some() || network.full_name.is_some() || !network.task_names.is_empty()
    };
    let Some(network) = spec.network.as_ref().filter(has_names) else { return Ok(None) };
    let of_host = std::fs::read_to_string(HOSTS).unwrap_or_default();
    let node_name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    write_private("hosts", &hosts_table(&of_host, node_name.trim(), network), &spec.dirs).map(Some)
}

fn hosts_table(of_host: &str, node_name: &str, network: &TaskNetwork) -> String {
    let mut table = format!("{of_host}\n");
    let hostname = match (&network.hostname, &network.full_name) {
        (Some(hostname), _) => Some(hostname.as_str()),
        // The tasks keep the node's name. In the mesh, programs announce what it resolves to.
        (None, Some(_)) if node_name != "localhost" => Some(node_name),
        (None, Some(_)) => Some(""),
        (None, None) => None,
    };
    if let Some(hostname) = hostname {
        if network.full_name.is_some() {
            table = without_name(&table, hostname);
        }
        table.push_str(&format!("{} {}\n", network.own_address(), network.own_names(hostname)));
    }
    add_task_names(&mut table, network);
    table
}

/// A table of host names in which `name` has no address, and which has no comments.
fn without_name(table: &str, name: &str) -> String {
    let mut rest = String::new();
    for line in table.lines().filter_map(|line| line.split('#').next()) {
        let words: Vec<_> = line.split_whitespace().filter(|word| !word.eq_ignore_ascii_case(name)).collect();
        if words.len() > 1 {
            rest.push_str(&words.join(" "));
            rest.push('\n');
        }
    }
    rest
}

/// Appends the names of a group's tasks to a table of host names, except names that the table has already.
pub fn add_task_names(table: &mut String, network: &TaskNetwork) {
    for name in &network.task_names {
        let mut known = table.lines().filter_map(|line| line.split('#').next()).flat_map(str::split_whitespace);
        if !known.any(|word| word.eq_ignore_ascii_case(name)) {
            table.push_str(&format!("{} {name}\n", network.own_address()));
        }
    }
}

/// The search domains of the host. Blocks on the disk.
pub fn searches_of_host() -> Vec<String> {
    let line = values_of(&std::fs::read_to_string(FILE).unwrap_or_default(), SEARCH).pop().unwrap_or_default();
    line.split_whitespace().take_while(|word| !word.starts_with(['#', ';'])).map(str::to_owned).collect()
}

/// The values of the lines of a resolver's configuration that begin with one of the `words`.
fn values_of(file: &str, words: &[&str]) -> Vec<String> {
    let lines = file.lines().filter_map(|line| line.split_once([' ', '\t']));
    let values = lines.filter(|(word, _)| words.contains(word)).map(|(_, value)| value.trim().to_owned());
    values.filter(|value| !value.is_empty()).collect()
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
    let of_host = |words: &[&str]| values_of(host, words);
    let servers = if dns.servers.is_empty() { of_host(&["nameserver"]) } else { dns.servers.clone() };
    for server in servers {
        // Writing to a string cannot fail.
        let _infallible = writeln!(text, "nameserver {server}");
    }
    for (word, given, on_host) in [("search", &dns.searches, SEARCH), ("options", &dns.options, &["options"])] {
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
    fn in_the_mesh_the_host_name_leads_to_the_allocation_and_its_full_name() {
        let table = |hostname: Option<&str>| {
            let network = TaskNetwork {
                namespace: PathBuf::new(),
                address: Some([10, 112, 0, 5].into()),
                gateway: None,
                hostname: hostname.map(str::to_owned),
                full_name: Some("full.local".into()),
                task_names: Vec::new(),
            };
            hosts_table("127.0.0.1 localhost box # the machine\n127.0.1.1 box\n", "box", &network)
        };
        assert_eq!(table(None), "127.0.0.1 localhost\n10.112.0.5 full.local box\n");
        assert!(table(Some("db-0")).ends_with("127.0.1.1 box\n10.112.0.5 full.local db-0\n"));
        assert!(table(Some("mail.example.com")).ends_with("10.112.0.5 mail.example.com full.local\n"));
    }

    #[test]
    fn missing_settings_are_taken_from_the_host() {
        let servers = "nameserver 192.0.2.1\nnameserver 192.0.2.2\n";
        assert_eq!(text(&dns(&[], &["a.example"], &[]), HOST), format!("{servers}search a.example\n"));
        assert_eq!(text(&dns(&[], &[], &["rotate"]), HOST), format!("{servers}search lan.example\noptions rotate\n"));
        assert_eq!(text(&dns(&["10.0.0.1"], &[], &[]), HOST), "nameserver 10.0.0.1\nsearch lan.example\n");
        assert_eq!(text(&dns(&["10.0.0.1"], &[], &[]), ""), "nameserver 10.0.0.1\n");
    }

    #[test]
    fn names_of_tasks_replace_no_other_name() {
        let network = TaskNetwork {
            namespace: PathBuf::new(),
            address: Some([10, 0, 0, 5].into()),
            gateway: None,
            hostname: None,
            full_name: None,
            task_names: ["db", "web"].map(String::from).into(),
        };
        let mut table = "192.0.2.7 DB # not web\n".to_owned();
        add_task_names(&mut table, &network);
        assert_eq!(table, "192.0.2.7 DB # not web\n10.0.0.5 web\n");
    }
}
