//! Probes of the limits of intentions. Their destination is `db`.

use anyhow::Result;
use serde_json::{Value, json};

use crate::inputs::{job, letters};
use crate::target::{Outcome, Target, outcome};

fn intention(number: usize) -> Value {
    json!({ "Source": { "Name": format!("web-{number}") }, "Destination": { "Name": "db" } })
}

pub(crate) fn create(target: &Target, field: &str, value: Value) -> Result<Outcome> {
    let mut intention = intention(0);
    intention[field] = value;
    target.put("/v1/intentions", &intention)
}

pub(crate) fn replace(target: &Target, count: usize) -> Result<Outcome> {
    let intentions: Vec<_> = (0..count).map(|number| intention(number).to_string()).collect();
    let body = format!(r#"{{"Destination": {{"Name": "db"}}, "Intentions": [{}]}}"#, intentions.join(","));
    target.put_text("/v1/intentions/destination", &body).map(outcome)
}

/// Applies a file with as many sources as a namespace takes, which a comment fills up to `bytes`.
pub(crate) fn apply(target: &Target, bytes: usize) -> Result<Outcome> {
    let sources: Vec<_> =
        (0..10_000).map(|number| format!(r#"{{ Name = "web-{number}", Action = "allow" }}"#)).collect();
    let entry = format!("Kind = \"service-intentions\"\nName = \"db\"\nSources = [{}]\n#", sources.join(",\n"));
    target.run_with_file(["intention", "apply"], &format!("{entry}{}", letters(bytes - entry.len())))
}

/// Checks the calls among so many groups of one name, which has 10,000 intentions.
pub(crate) fn check(target: &Target, groups: usize) -> Result<Outcome> {
    let mut job = job();
    let tasks = job["TaskGroups"][0]["Tasks"].clone();
    let group = |number| json!({ "Name": format!("g{number}"), "Networks": [{ "Mode": "mesh" }], "Services": [{ "Name": "db" }], "Tasks": tasks });
    job["TaskGroups"] = (0..groups).map(group).collect();
    match (target.register(&job)?, replace(target, 10_000)?) {
        (Outcome::Accepted, Outcome::Accepted) => target.get("/v1/intentions/check?source=db&destination=db", ""),
        (Outcome::Accepted, refused) | (refused, _) => Ok(refused),
    }
}
