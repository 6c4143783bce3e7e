//! The long forms of ports, mounts and devices that are written as one text.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::paths::is_of_windows;

pub(super) const MAX_PORTS: usize = 1_000;

/// Keys of a record with their values. A key of an inner record is `outer.inner`.
pub(super) type LongForm = Vec<(&'static str, String)>;

/// `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]`. A range of targets gives several ports.
pub(super) fn ports(text: &str) -> Result<Vec<LongForm>, String> {
    let (rest, target) = text.rsplit_once(':').unwrap_or(("", text));
    let (address, published) = rest.rsplit_once(':').unwrap_or(("", rest));
    let address = address.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(address);
    if !address.is_empty() && address.parse::<IpAddr>().is_err() {
        return Err("what precedes the two ports must be an IP address".to_owned());
    }
    let (target, protocol) = target.split_once('/').unwrap_or((target, ""));
    let protocol = if protocol.is_empty() { "tcp".to_owned() } else { protocol.to_lowercase() };
    if !["tcp", "udp", "sctp"].contains(&protocol.as_str()) {
        return Err("the protocol must be tcp, udp or sctp".to_owned());
    }
    let targets = port_range(target)?;
    let published = if published.is_empty() { None } else { Some(port_range(published)?) };
    if targets.len() > MAX_PORTS {
        return Err(format!("a service can have at most {MAX_PORTS} ports"));
    }
    if published.as_ref().is_some_and(|published| targets.len() > 1 && published.len() != targets.len()) {
        return Err("its two ranges differ in length".to_owned());
    }
    let long_form = |target: u16| {
        let mut fields = vec![("target", target.to_string()), ("protocol", protocol.clone())];
        match &published {
            // The engine chooses one port of such a range.
            Some(range) if range.len() > targets.len() => {
                fields.push(("published", format!("{}-{}", range.start(), range.end())));
            }
            Some(range) => fields.push(("published", (range.start() + (target - targets.start())).to_string())),
            None => {}
        }
        if !address.is_empty() {
            fields.push(("host_ip", address.to_owned()));
        }
        fields
    };
    let mut ordered: Vec<u16> = targets.clone().collect();
    // Compose sorts them as texts.
    ordered.sort_by_cached_key(u16::to_string);
    Ok(ordered.into_iter().map(long_form).collect())
}

fn port_range(text: &str) -> Result<RangeInclusive<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ if text.is_empty() => Err("the port of the container is missing".to_owned()),
        _ => Err("a port must be a number up to 65535, or a range such as 8000-8010".to_owned()),
    }
}

/// `[SOURCE:]TARGET[:OPTIONS]`
pub(super) fn mount(text: &str) -> Result<LongForm, String> {
    let parts = split_mount(text);
    let (source, target, options) = match parts[..] {
        _ if parts.contains(&"") => return Err("a part between its colons is empty".to_owned()),
        [target] => ("", target, ""),
        [source, target] => (source, target, ""),
        [source, target, options] => (source, target, options),
        _ => return Err("it has too many colons".to_owned()),
    };
    let mut fields = vec![("source", source.to_owned()), ("target", target.to_owned())];
    if source.starts_with(['.', '/', '~']) || is_of_windows(source) {
        fields.extend([("type", "bind".to_owned()), ("bind.create_host_path", "true".to_owned())]);
    } else {
        fields.extend([("type", "volume".to_owned()), ("volume.nocopy", "false".to_owned())]);
    }
    for option in options.split(',') {
        fields.push(match option {
            "ro" | "rw" => ("read_only", (option == "ro").to_string()),
            "nocopy" => ("volume.nocopy", "true".to_owned()),
            "z" | "Z" => ("bind.selinux", option.to_owned()),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                ("bind.propagation", option.to_owned())
            }
            // Compose skips all others, such as `cached` for macOS.
            _ => continue,
        });
    }
    Ok(fields)
}

/// Splits at colons, except after a single letter, which Compose takes for a drive of Windows.
fn split_mount(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    // A fifth part is refused anyway.
    for (colon, _) in text.match_indices(':').take(8) {
        if !matches!(&text.as_bytes()[start..colon], [letter] if letter.is_ascii_alphabetic()) {
            parts.push(&text[start..colon]);
            start = colon + 1;
        }
    }
    parts.push(&text[start..]);
    parts
}

/// `SOURCE[:TARGET[:PERMISSIONS]]`
pub(super) fn device(text: &str) -> Result<LongForm, String> {
    let (source, target, permissions) = match text.splitn(4, ':').collect::<Vec<_>>()[..] {
        [source] => (source, "", "rwm"),
        [source, target] => (source, target, "rwm"),
        [source, target, permissions] => (source, target, permissions),
        _ => return Err("it has too many colons".to_owned()),
    };
    let target = if target.is_empty() { source } else { target };
    Ok(vec![("source", source.to_owned()), ("target", target.to_owned()), ("permissions", permissions.to_owned())])
}
