//! Removes secrets from artifact sources, for logs and errors.

/// The source without its query and password, and at most 300 characters long.
pub(crate) fn redacted(text: &str) -> String {
    let text = text.split('?').next().unwrap_or_default();
    let text: String = text.chars().filter(|c| !c.is_control()).take(300).collect();
    let Some((scheme, rest)) = text.split_once("://") else { return text };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    match authority.rsplit_once('@') {
        Some((user, host)) if user != "git" => format!("{scheme}://{host}{path}"),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_and_password_are_removed() {
        assert_eq!(redacted("https://u:pw@x.example/a?aws_access_key_secret=s"), "https://x.example/a");
        assert_eq!(redacted("git::ssh://git@x.example/a"), "git::ssh://git@x.example/a");
        assert_eq!(redacted("github.com/a/b?sshkey=k"), "github.com/a/b");
    }
}
