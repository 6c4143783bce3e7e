//! Services and their checks in orch and in Nomad: what is registered, and what is requested.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Result;
use orch_tests::api::{Api, text};
use orch_tests::nomad::Nomad;
use orch_tests::{Cluster, wait_for};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

use super::instance::{self, Request};
use super::{Answers, assert_recorded, differences, read_answers, read_toml, settle};
use crate::SOON;

const SUITE: &str = "services";
const ANSWERS: &str = "services/answers.txt";

/// Headers that say where a body ends.
const FRAMING: [&str; 2] = ["content-length", "transfer-encoding"];
const PORTS: [&str; 2] = ["a", "b"];
/// Lines of a case, and what they stand for.
const ABBREVIATIONS: [(&str, &str); 3] = [
    ("NOMAD", "provider = \"nomad\""),
    ("HTTP", "type = \"http\"\ninterval = \"1s\"\ntimeout = \"30s\""),
    (
        "SLEEP",
        "driver = \"raw_exec\"\nconfig {\ncommand = \"/bin/sleep\"\nargs = [\"100000\"]\n}\nresources {\ncpu = 10\nmemory = 10\n}",
    ),
];

/// `tests/compare/services/cases.toml` explains the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cases {
    variables: BTreeMap<String, BTreeMap<String, String>>,
    groups: BTreeMap<String, String>,
}

/// The allocation of a case. The test answers on its ports.
struct Placed {
    ports: [SocketAddr; 2],
    requests: Arc<Mutex<BTreeSet<String>>>,
}

impl Placed {
    /// Runs the job of a case; `None` if it is refused.
    fn run(api: Api, name: &str, group: &str) -> Option<Self> {
        let expand = |line| ABBREVIATIONS.iter().find(|(short, _)| *short == line).map_or(line, |(_, long)| *long);
        let group = group.lines().map(str::trim).map(expand).collect::<Vec<_>>().join("\n");
        let hcl = format!(
            "job {name:?} {{\ngroup \"app\" {{\nnetwork {{\nport \"a\" {{}}\nport \"b\" {{}}\n}}\n{group}\n}}\n}}"
        );
        api.register(&api.put("/v1/jobs/parse", &json!({"JobHCL": hcl})).unwrap()).ok()?;
        // Not before it runs: a client of orch refuses an allocation whose port is in use.
        let alloc = api.wait_running(name, 1, SOON).remove(0);
        let placed = Self { ports: PORTS.map(|label| api.port(&alloc.id, label).unwrap()), requests: Arc::default() };
        let ignored = differences::ignored_headers(SUITE);
        for (label, address) in PORTS.into_iter().zip(placed.ports).filter(|_| group.contains("check {")) {
            let requests = Arc::clone(&placed.requests);
            let ignored = ignored.clone();
            instance::start_for_checks(address, move |request| {
                requests.lock().insert(format!("port {label}: {}", comparable(request, &ignored)));
                200
            });
        }
        Some(placed)
    }

    fn answer(&self, api: Api, name: &str) -> Result<String> {
        let line = |service: &Value| {
            let tags = service["Tags"].as_array().cloned().unwrap_or_default();
            format!(
                "{} {}:{} {}\n",
                text(&service["ServiceName"]),
                text(&service["Address"]),
                service["Port"],
                json!(tags)
            )
        };
        let services = api.get(&format!("/v1/job/{name}/services"))?;
        let services: BTreeSet<_> = services.as_array().into_iter().flatten().map(line).collect();
        let mut answer = format!("? registered\n{}? requested\n", String::from_iter(services));
        answer.extend(self.requests.lock().iter().cloned());
        answer = answer.replace(&self.ports[0].ip().to_string(), "NODE");
        let ports = PORTS.iter().zip(self.ports);
        Ok(ports.fold(answer, |answer, (label, address)| {
            answer.replace(&address.port().to_string(), &format!("<{label}>"))
        }))
    }
}

fn comparable(request: &Request, ignored: &[String]) -> String {
    let is_compared = |name: &String| !FRAMING.contains(&name.as_str()) && !ignored.contains(name);
    let mut headers: Vec<_> = request.headers.iter().filter(|(name, _)| is_compared(name)).collect();
    // Values of one header keep their order.
    headers.sort_by_key(|(name, _)| name.clone());
    let headers: String = headers.iter().map(|(name, value)| format!(" | {name}: {value}")).collect();
    format!("{}{headers} | {:?}\n", request.line, String::from_utf8_lossy(&request.body))
}

fn answers(api: Api, expected: &Answers) -> Answers {
    let cases: Cases = read_toml("services/cases.toml");
    for (path, items) in &cases.variables {
        // A new cluster has no key for them at first.
        wait_for("a variable is written", SOON, || api.put(&format!("/v1/var/{path}"), &json!({"Items": items})));
    }
    let placed: Vec<_> = cases.groups.iter().map(|(name, group)| (name, Placed::run(api, name, group))).collect();
    let answer = |(name, placed): &(&String, Option<Placed>)| -> Result<(String, String)> {
        let answer =
            placed.as_ref().map_or_else(|| Ok("? registered\nrefused\n".to_owned()), |peer| peer.answer(api, name));
        Ok(((*name).clone(), answer?))
    };
    settle(&|answers| answers == expected, &|| placed.iter().map(answer).collect())
}

#[test]
fn services_are_registered_and_checked_as_in_nomad() {
    let cluster = Cluster::empty();
    if let Some(nomad) = Nomad::dev(&cluster, "") {
        assert_recorded(ANSWERS, &answers(nomad.api(), &read_answers(ANSWERS)));
    }
    let agent = cluster.dev();
    let of_orch = answers(agent.api().with_timeout(SOON), &differences::expected_of_orch(SUITE));
    differences::assert_only_listed(SUITE, of_orch);
}
