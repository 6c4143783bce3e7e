//! `docs/job-specification.md`, written from `page.md` and the parser. `UPDATE_GOLDEN=1` writes the file instead of
//! comparing it.
//!
//! `page.md` has the prose. Types, nesting and defaults come from the parser and from admission. These lines of it are
//! special:
//!
//! | line | meaning |
//! |---|---|
//! | ``### `name` `` | Begins the section of a block. `parent.name` tells apart blocks of the same name |
//! | `@key Meaning` | A row in the block's table |
//! | `@key [required] Meaning` | The same; the block's example must be invalid without the key |
//! | `@key [words] Meaning` | The same, for a default that nodes apply: admission must set none |
//! | `@key [words = value] Meaning` | The same, for a default that depends on other keys; `value` is that of an empty block |
//! | `%table` | The table of a block without attributes |
//! | `%refused`, `%ignored` | A plain list of the keys of a block that is not implemented |
//! | `%gates` | The table of unimplemented features |
//!
//! An example that is not a whole job file begins with a comment such as `# in a task`.

mod defaults;
mod examples;
mod grammar;
mod render;
mod sections;

use std::collections::BTreeSet;
use std::{env, fs};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/job-specification.md");

const PAGE: &str = include_str!("page.md");

#[test]
fn the_page_is_up_to_date() {
    let page = render::page(&sections::parse(PAGE));
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(PATH, &page).unwrap();
    }
    let is_current = fs::read_to_string(PATH).is_ok_and(|stored| stored == page);
    assert!(is_current, "docs/job-specification.md is out of date: run this test with UPDATE_GOLDEN=1");
}

#[test]
fn the_page_lists_every_function() {
    let sections = sections::parse(PAGE);
    let section = sections.iter().find(|section| section.heading == "### Functions").unwrap();
    let cells = section.lines.iter().filter_map(|line| line.strip_prefix("| ")?.split(" | ").nth(1));
    let listed: BTreeSet<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert_eq!(listed, orch_hcl::function_names().collect());
}
