//! Validation of the names and descriptions of namespaces, node pools, quotas and ACL records, and of host names.

/// Maximum length of a description, in characters.
const MAX_DESCRIPTION: usize = 256;

/// Maximum length of a name, in bytes.
const MAX_NAME: usize = 128;

pub(crate) fn check_name(
    kind: &str,
    name: &str,
    is_plain: impl Fn(char) -> bool,
    alphabet: &str,
) -> Result<(), String> {
    if name.is_empty() || name.len() > MAX_NAME || !name.chars().all(is_plain) {
        return Err(format!("invalid name {name:?}: {kind} names need 1 to {MAX_NAME} {alphabet}"));
    }
    Ok(())
}

pub(crate) fn check_description(description: &str) -> Result<(), String> {
    let length = description.chars().count();
    if length > MAX_DESCRIPTION {
        return Err(format!("the description has {length} characters, more than {MAX_DESCRIPTION}"));
    }
    Ok(())
}

/// Whether `text` is a DNS label: 1 to 63 letters, digits and `-`, without `-` at either end.
pub(crate) fn is_dns_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && !text.starts_with('-')
        && !text.ends_with('-')
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

/// Whether `text` is a DNS name: labels separated by dots, at most 253 characters in all.
pub(crate) fn is_dns_name(text: &str) -> bool {
    text.len() <= 253 && text.split('.').all(is_dns_label)
}
