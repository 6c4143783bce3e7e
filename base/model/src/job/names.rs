//! Names from a job that end up in paths and files of a node.
//!
//! Servers check them at admission. Nodes check them again: after interpolation, and for jobs that older servers have
//! admitted.

use std::net::IpAddr;

use super::DnsConfig;

/// Maximum length of the ID or name of a job and of the name of a group, in bytes. They are parts of URLs.
pub const MAX_JOB_NAME: usize = 1024;

/// Maximum length of a task's name, in bytes. With an allocation ID or a suffix, it must still be a file name.
pub const MAX_TASK_NAME: usize = 200;

/// Checks that a task's name is one plain part of a path: it names a directory in the allocation's directory.
///
/// # Errors
/// Why it cannot be that name.
pub fn check_task_name(name: &str) -> Result<(), &'static str> {
    match name {
        "" => Err("a task needs a name"),
        "alloc" => Err("`alloc` is reserved for the directory shared by the tasks"),
        "." | ".." => Err("a task's name is that of its directory, so it cannot be `.` or `..`"),
        _ if name.contains(['/', '\\', '\0']) => Err("a task's name must not contain slashes or NUL"),
        _ => Ok(()),
    }
}

/// Checks that a host name is one word of a line in `/etc/hosts`.
///
/// # Errors
/// A sentence that quotes the name.
pub fn check_hostname(name: &str) -> Result<(), String> {
    if name.contains(|letter: char| letter.is_whitespace() || letter.is_control() || letter == '#') {
        return Err(format!("{name:?} is not a valid host name"));
    }
    Ok(())
}

impl DnsConfig {
    /// The values that cannot be written into `resolv.conf`, each as its attribute and a sentence that quotes it.
    pub fn problems(&self) -> impl Iterator<Item = (&'static str, String)> {
        let has_control = |text: &&String| text.contains(char::is_control);
        // `fe80::1%eth0` names the interface of a link-local address.
        let is_address = |text: &str| text.trim().split('%').next().is_some_and(|ip| ip.parse::<IpAddr>().is_ok());
        let servers = self.servers.iter().filter(move |server| !is_address(server) || has_control(server));
        let servers = servers.map(|server| ("servers", format!("the name server {server:?} is not an IP address")));
        let others = [("searches", &self.searches), ("options", &self.options)].into_iter();
        servers.chain(others.flat_map(move |(attribute, values)| {
            let broken = values.iter().filter(has_control);
            broken.map(move |value| (attribute, format!("{value:?} has a line break or another control character")))
        }))
    }
}
