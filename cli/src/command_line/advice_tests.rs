//! Each command that the sources advise exists, and has the flags that the advice names.

use std::collections::BTreeMap;
use std::path::Path;

use super::help_tests::{help_text, subcommands};

/// What stands before an advised command in a source file.
const LEADS: [&str; 4] = ["`orch ", ": orch ", "\"orch ", "command(\""];

/// The words of each advice, with its file. They end at the first that is not written out.
fn collect(folder: &Path, found: &mut BTreeMap<Vec<String>, String>) {
    for entry in folder.read_dir().unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        // The reference explains aliases, which no help lists.
        if name.starts_with('.')
            || name.contains("test")
            || ["target", "node_modules", "reference.rs"].contains(&&*name)
        {
            continue;
        }
        if path.is_dir() {
            collect(&path, found);
        } else if name.ends_with(".rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            for words in advice_in(product) {
                found.insert(words, path.display().to_string());
            }
        }
    }
}

fn advice_in(text: &str) -> Vec<Vec<String>> {
    let mut all = Vec::new();
    for rest in LEADS.iter().flat_map(|lead| text.split(lead).skip(1)) {
        let end = rest.find(|letter: char| !letter.is_ascii_alphanumeric() && !" -=_/".contains(letter));
        all.push(rest[..end.unwrap_or(rest.len())].split_whitespace().map(str::to_owned).collect());
    }
    all
}

/// What is wrong with an advice. One that begins with no command is a sentence about orch.
fn mistake(words: &[String], helps: &mut BTreeMap<Vec<String>, String>) -> Option<String> {
    let mut path = Vec::new();
    for word in words {
        let help = helps.entry(path.clone()).or_insert_with(|| help_text(&path, "-help"));
        let children = subcommands(help);
        if let Some(flag) = word.strip_prefix('-') {
            let name = flag.trim_start_matches('-').split('=').next().unwrap();
            let mut listed = help.split(|letter: char| letter.is_whitespace() || "[],=".contains(letter));
            if !name.is_empty() && !listed.any(|known| known.strip_prefix('-') == Some(name)) {
                return Some(format!("it has no flag -{name}"));
            }
        } else if children.contains(word) {
            path.push(word.clone());
        } else if path.is_empty() {
            return None;
        } else if !children.is_empty() && words[path.len()] == *word && !help.contains("Arguments:") {
            return Some(format!("it has no command {word}"));
        }
    }
    None
}

#[test]
fn each_advised_command_exists_with_its_flags() {
    let mut found = BTreeMap::new();
    collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &mut found);
    assert!(found.contains_key(&["job".to_owned(), "retry".to_owned()][..]), "no advice was found");
    let mut helps = BTreeMap::new();
    let mut mistakes = Vec::new();
    for (words, file) in found {
        mistakes
            .extend(mistake(&words, &mut helps).map(|mistake| format!("{file}: orch {}: {mistake}", words.join(" "))));
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
}

#[test]
fn a_misspelt_command_or_flag_is_found() {
    let check = |text: &str| mistake(&advice_in(text)[0], &mut BTreeMap::new());
    assert_eq!(check("run `orch job stop -purge web`"), None);
    assert_eq!(check("run `orch job halt web`").unwrap(), "it has no command halt");
    assert_eq!(check("command(\"job stop -pruge\", ns)").unwrap(), "it has no flag -pruge");
}
