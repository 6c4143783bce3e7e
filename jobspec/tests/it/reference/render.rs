//! Joins the prose of `page.md` with the grammar, and fails where the two disagree.

use std::collections::{BTreeSet, VecDeque};
use std::ptr;

use orch_jobspec::KeyKind;
use orch_model::admission::gates::{self, Effect};

use super::defaults;
use super::grammar::{Block, is_block};
use super::sections::{self, Row, Section};

pub(super) fn page(sections: &[Section]) -> String {
    let blocks = described_blocks(sections);
    let mut lines = Vec::new();
    for section in sections {
        let places: Vec<&Block> = blocks.iter().filter(|(_, it)| ptr::eq(*it, section)).map(|(it, _)| it).collect();
        assert_eq!(places.is_empty(), section.names().is_empty(), "the parser has no block {}", section.heading);
        lines.push(section.heading.to_owned());
        let mut has_table = false;
        for line in &section.lines {
            match *line {
                "%gates" => lines.push(gate_table()),
                "%refused" | "%ignored" => {
                    lines.push(format!("{}\n", parents(sections, &places)));
                    list_keys(sections, places[0], "", &mut lines);
                }
                _ if line.starts_with('@') || *line == "%table" => {
                    lines.extend((!has_table).then(|| key_table(sections, section, &places)));
                    has_table = true;
                }
                _ => lines.push((*line).to_owned()),
            }
        }
        assert!(has_table || places.is_empty() || !section.is_implemented(), "{} has no table", section.heading);
    }
    lines.join("\n") + "\n"
}

/// All blocks with their sections, outer ones first, without the contents of unimplemented blocks.
fn described_blocks(sections: &[Section]) -> Vec<(Block, &Section)> {
    let mut described = Vec::new();
    let mut queue = VecDeque::from([Block::job()]);
    while let Some(block) = queue.pop_front() {
        let section = section_of(sections, &block.path);
        if section.is_implemented() {
            queue.extend(block.children());
        }
        described.push((block, section));
    }
    described
}

fn section_of<'s>(sections: &'s [Section], path: &[&str]) -> &'s Section {
    sections::of_block(sections, path).unwrap_or_else(|| panic!("page.md has no section for {}", path.join(".")))
}

/// A sentence with the blocks that can contain the block.
fn parents(sections: &[Section], places: &[&Block]) -> String {
    let mut links: Vec<String> = Vec::new();
    for path in places.iter().map(|block| &block.path[..block.path.len() - 1]) {
        let link = format!("[`{}`]({})", path.last().unwrap(), section_of(sections, path).anchor());
        if !links.contains(&link) {
            links.push(link);
        }
    }
    format!("Inside {}.", links.join(", "))
}

fn key_table(sections: &[Section], section: &Section, places: &[&Block]) -> String {
    let block = places[0];
    let rows = section.rows();
    for other in places {
        assert_eq!(other.keys, block.keys, "{:?} and {:?} need a section each", other.path, block.path);
    }
    let attributes: BTreeSet<&str> = block.keys.iter().filter(|(_, it)| !is_block(**it)).map(|(key, _)| *key).collect();
    let described: BTreeSet<&str> = rows.iter().map(|row| row.key).collect();
    let differing: Vec<_> = attributes.symmetric_difference(&described).collect();
    assert!(differing.is_empty(), "{}: only one of the parser and page.md has {differing:?}", section.heading);

    let mut lines = Vec::new();
    if block.name() != "job" {
        lines.push(format!("{}\n", parents(sections, places)));
    }
    lines.push("| key | type | default | meaning |\n|---|---|---|---|".to_owned());
    for row in &rows {
        let kind = type_name(block.keys[row.key]);
        let default = default(row, places);
        lines.push(format!("| `{}` | {kind} | {default} | {} |", row.key, row.meaning));
    }
    let nested = block.keys.iter().filter(|(_, kind)| is_block(**kind));
    let mut nested: Vec<_> = nested
        .map(|(key, kind)| (key, kind, section_of(sections, &[block.path.as_slice(), &[*key]].concat())))
        .collect();
    nested.sort_by_key(|(_, _, section)| sections.iter().position(|other| ptr::eq(other, *section)));
    for (key, kind, section) in nested {
        lines.push(format!("| [`{key}`]({}) | {} |  | {} |", section.anchor(), type_name(*kind), section.summary()));
    }
    lines.join("\n")
}

fn default(row: &Row, places: &[&Block]) -> String {
    let found = defaults::of_attribute(places, row.key);
    let Some(stated) = row.default else { return found };
    let (words, is_consistent) = match stated.split_once(" = ") {
        Some((words, value)) => (words, found == format!("`{value}`")),
        None => (stated, ["", "`0`", "`\"0s\"`"].contains(&found.as_str())),
    };
    assert!(is_consistent, "{}.{}: page.md says [{stated}], but the default is {found:?}", places[0].name(), row.key);
    words.to_owned()
}

/// Lists the keys of an unimplemented block, and those of nested blocks that occur nowhere else.
fn list_keys(sections: &[Section], block: &Block, indent: &str, lines: &mut Vec<String>) {
    let mut keys = Vec::new();
    let mut nested = Vec::new();
    for (key, kind) in &block.keys {
        match block.child(key) {
            None => keys.push(format!("`{key}` ({})", type_name(*kind))),
            Some(child) => match sections::of_block(sections, &child.path).filter(|section| describes(section, &child))
            {
                Some(section) => keys.push(format!("[`{key}`]({})", section.anchor())),
                None => nested.push(child),
            },
        }
    }
    let separator = if keys.is_empty() { "" } else { ": " };
    lines.push(format!("{indent}- `{}`{separator}{}", block.name(), keys.join(", ")));
    for child in nested {
        list_keys(sections, &child, &format!("{indent}  "), lines);
    }
}

/// Whether the section is about this block, and not about another one of the same name.
fn describes(section: &Section, block: &Block) -> bool {
    section.is_implemented() && section.rows().iter().all(|row| block.keys.contains_key(row.key))
}

fn gate_table() -> String {
    let rows = gates::remaining().iter().map(|gate| {
        let effect = match gate.effect {
            Effect::Refused => "refused",
            Effect::Warned => "warning",
        };
        format!("\n| {effect} | `{}` {} |", gate.block, gate.sentence)
    });
    format!("| job | message |\n|---|---|{}", rows.collect::<String>())
}

fn type_name(kind: KeyKind) -> String {
    let name = match kind {
        KeyKind::Text => "string",
        KeyKind::Int => "number",
        KeyKind::Flag => "bool",
        KeyKind::Duration => "duration",
        KeyKind::Texts => "list",
        KeyKind::Ints => "list of numbers",
        KeyKind::TextMap => "map",
        KeyKind::TextLists => "map of lists",
        KeyKind::Values => "free-form",
        KeyKind::Block => "block",
        KeyKind::Blocks => "blocks",
        KeyKind::Labelled(label) => return format!("blocks with a {label}"),
        KeyKind::Presence => unreachable!("the grammar has typed keys only"),
    };
    name.to_owned()
}
