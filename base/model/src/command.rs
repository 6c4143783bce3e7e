//! Commands that messages advise, which can be pasted into a shell.

use crate::ids::Namespace;

/// `orch VERB ARGUMENTS`, for an object in `namespace`.
pub fn command(verb: &str, namespace: &Namespace, arguments: &[&str]) -> String {
    let flag = format!("-namespace={namespace}");
    let flag = (namespace.as_str() != "default").then_some(flag.as_str());
    let words: Vec<_> = flag.into_iter().chain(arguments.iter().copied()).map(quoted).collect();
    format!("orch {verb} {}", words.join(" ")).trim_end().to_owned()
}

/// `word` as one argument of a shell.
pub fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_=./:@".contains(letter));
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
