//! `docs/api.md`, written from the routes. `UPDATE_GOLDEN=1` writes the file instead of comparing it.

use std::fmt::Write as _;
use std::{env, fs};

use orch_model::error_code::ErrorCode;

use crate::protocol::declared_params::{BLOCKING, COMMON, NAMESPACE, PAGING, Param};
use crate::route::{Route, Verb};
use crate::routes;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/api.md");

const INTRODUCTION: &str = "\
# HTTP API

The API listens on port 4646 and speaks Nomad's dialect, so Nomad's clients and libraries work. Every agent answers every route: clients forward
requests to a server. `/v1/openapi.json` describes the same routes with the types of their JSON, for generating clients.

- `PUT` and `POST` are equivalent. Field names in a body are not case-sensitive.
- Errors are plain text with a status of 400 or above. Their header `X-Orch-Error` has a [code](#codes-of-errors).
- A write with the header `Idempotency-Key` [can be repeated](scripting.md#repeating-a-request).
- The ID of a job may contain slashes, written as `/` or `%2F`.
- The last column names the capability that a [policy](acl.md) must grant, if access control is on.

This page is generated: `UPDATE_GOLDEN=1 cargo test -p orch-http reference`.

## Common parameters

";

const CODES: &str = "
## Codes of errors

A program should decide by codes, because texts may be reworded. Reasons, causes and problems have theirs in the field `Code`, and a task's event in
`Details.code` if its type does not say all. A newer agent may send codes that are not listed here.

| `X-Orch-Error` | meaning |
|---|---|
";

fn document() -> String {
    let mut text = INTRODUCTION.to_owned();
    let mut table = |routes: &str, params: &[Param]| {
        for param in params {
            let _ = writeln!(text, "- {}{routes}", described(param));
        }
    };
    table("", &COMMON);
    table(" (routes that require a capability in a namespace)", &[NAMESPACE]);
    table(" (reads)", &BLOCKING);
    table(" (lists)", &PAGING);
    for section in routes::USERS.iter() {
        let _ = write!(
            text,
            "\n## {}\n\n| request | purpose | parameters | requires |\n|---|---|---|---|\n",
            section.title
        );
        for route in &section.routes {
            let _ = writeln!(text, "{}", row(route));
        }
    }
    text.push_str(CODES);
    for (_, name, meaning) in ErrorCode::ALL {
        let _ = writeln!(text, "| `{name}` | {meaning} |");
    }
    text
}

fn row(route: &Route) -> String {
    let method = match route.verb {
        Verb::Get => "GET",
        Verb::Put => "PUT",
        Verb::Delete => "DELETE",
    };
    let common = [&BLOCKING[..], &PAGING, &[NAMESPACE]].concat();
    let own = route.contract.params.iter().filter(|param| !common.contains(param));
    let own: Vec<_> = own.map(described).collect();
    let path = route.contract.path.replace('*', "");
    format!("| `{method} {path}` | {} | {} | {} |", route.about, own.join("<br>"), route.contract.access)
}

fn described(param: &Param) -> String {
    format!("`{}`: {}", param.name, param.about)
}

#[test]
fn the_documentation_lists_every_route() {
    let written = document();
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(PATH, &written).unwrap();
    }
    let stored = fs::read_to_string(PATH).unwrap();
    assert!(stored == written, "docs/api.md is out of date: run this test with UPDATE_GOLDEN=1");
}
