//! Where reasons send a user: commands that can be pasted into a shell, and pages of the web UI.

use orch_model::{Namespace, Node};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// `orch VERB ARGUMENTS`, for an object in `namespace`.
pub fn command(verb: &str, namespace: &Namespace, arguments: &[&str]) -> String {
    let flag = format!("-namespace={namespace}");
    let flag = (namespace.as_str() != "default").then_some(flag.as_str());
    let words: Vec<_> = flag.into_iter().chain(arguments.iter().copied()).map(quoted).collect();
    format!("orch {verb} {}", words.join(" "))
}

/// The path below `/ui/` of the page of a job or source.
pub(crate) fn page(list: &str, namespace: &Namespace, name: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    format!("{list}/{}@{}", utf8_percent_encode(name, ESCAPED), utf8_percent_encode(namespace.as_str(), ESCAPED))
}

pub(crate) fn status_command(node: &Node) -> String {
    format!("orch node status {}", short_id(&node.id))
}

/// The start of an ID, as the tables of the command line show it.
pub(crate) fn short_id(id: &dyn std::fmt::Display) -> String {
    id.to_string().chars().take(8).collect()
}

/// `word` as one argument of a shell.
pub fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_=./".contains(letter));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_users_stay_one_word() {
        assert_eq!(command("alloc logs", &"default".into(), &["-task=web", "1a"]), "orch alloc logs -task=web 1a");
        assert_eq!(
            command("alloc logs", &"apps".into(), &["-task=it's $(x)"]),
            r"orch alloc logs -namespace=apps '-task=it'\''s $(x)'"
        );
    }
}
