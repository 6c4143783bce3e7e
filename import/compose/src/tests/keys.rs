//! The table of keys, against the schema and the manual.

use super::*;
use crate::convert::fates;
use crate::schema::{self, Shape};

/// The keys below `parent` that neither have a row nor lie below one.
fn without_fate(parent: &str, shape: Shape) -> Vec<String> {
    match shape {
        _ if fates::of(parent).is_some() => Vec::new(),
        Shape::List(inner, _) | Shape::Named(inner) => without_fate(parent, *inner),
        Shape::Record(_, keys) => {
            let path = |name: &str| format!("{parent}.{name}").trim_start_matches('.').to_owned();
            keys.iter().flat_map(|key| without_fate(&path(key.name), key.shape)).collect()
        }
        _ => vec![parent.to_owned()],
    }
}

#[test]
fn each_key_of_a_service_has_a_fate() {
    assert_eq!(without_fate("", schema::SERVICE), [""; 0]);
}

#[test]
fn a_key_that_the_translation_leaves_behind_is_refused() {
    let folder = Folder::of_service("volumes: [{type: tmpfs, target: /a, bind: {propagation: shared}}]");
    assert_fails(folder.convert(&ConvertOptions::default()), &["`volumes.bind.propagation`"]);
}

const INTRODUCTION: &str = "\
# Keys of Compose files

<!-- Generated from import/compose/src/convert/fates.rs: UPDATE_GOLDEN=1 cargo nextest run -p orch-compose page -->

[`orch compose`](compose.md) translates each key, warns of it, or refuses it. A project is one job, and a service is a group with one task.
To see what a file becomes, run `orch compose convert`.

A key is written without the names that you choose: `networks.aliases` stands for `services.web.networks.front.aliases`. Keys that begin
with `x-`, and `version`, are skipped.
";

#[test]
fn the_page_is_that_of_the_table() {
    assert_file_has("docs/compose-keys.md", &format!("{INTRODUCTION}{}", orch_import::tables("key", fates::ROWS)));
}
