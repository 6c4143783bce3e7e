//! Validation of the names and descriptions of namespaces, node pools, quotas and ACL records.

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
