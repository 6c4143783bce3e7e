//! Probes of the limits of standalone services.

use anyhow::Result;
use serde_json::{Value, json};

use crate::inputs::letters;
use crate::target::{Outcome, Target};

pub(crate) fn put(target: &Target, name: &str, field: &str, value: Value) -> Result<Outcome> {
    let mut service = json!({ "Select": { "Job": "web" } });
    service[field] = value;
    target.put(&format!("/v1/orch/standalone-service/{name}"), &service)
}

/// Writes services until one is refused. `ports` gives those of each.
pub(crate) fn many(target: &Target, count: usize, ports: fn(usize) -> Value) -> Result<Outcome> {
    for number in 0..count {
        if let refused @ Outcome::Refused(_) = put(target, &format!("web-{number}"), "Ports", ports(number))? {
            return Ok(refused);
        }
    }
    Ok(Outcome::Accepted)
}

pub(crate) fn with_ports(target: &Target, count: usize) -> Result<Outcome> {
    put(target, "web", "Ports", (1..=count).map(|port| json!({ "Name": format!("p{port}"), "Port": port })).collect())
}

/// Applies a file that a comment fills up to `bytes`.
pub(crate) fn apply(target: &Target, bytes: usize) -> Result<Outcome> {
    let service = "name = \"web\"\nexternal = \"db.test\"\n#";
    target.run_with_file(["service", "apply"], &format!("{service}{}", letters(bytes - service.len())))
}
