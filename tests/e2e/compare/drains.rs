//! Drains in orch and in Nomad. The test decides when replacements become healthy and when batch work ends, so that each
//! step leads to a state that lasts.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, ensure};
use orch_tests::api::{Api, text};
use orch_tests::nomad::Nomad;
use orch_tests::{Cluster, address, jobs, wait_for};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answers, assert_recorded, differences, instance, read_answers, read_toml, settle};
use crate::SOON;

const SUITE: &str = "drains";
const ANSWERS: &str = "drains/answers.txt";

const SECOND: i64 = 1_000_000_000;

/// `tests/compare/drains/cases.toml` explains the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cases {
    jobs: BTreeMap<String, JobCase>,
    drains: BTreeMap<String, DrainCase>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct JobCase {
    r#type: Option<String>,
    count: Option<usize>,
    max_parallel: Option<usize>,
    health_check: Option<String>,
    held: bool,
    pinned: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DrainCase {
    jobs: Vec<String>,
    steps: Vec<String>,
}

impl JobCase {
    fn count(&self) -> usize {
        self.count.unwrap_or(1)
    }

    /// Its batch work ends when the file `release` exists. Its check asks `checks`.
    fn job(&self, id: &str, release: &Path, checks: SocketAddr) -> Value {
        let mut job = jobs::sleeper(id);
        job["Type"] = json!(self.r#type.as_deref().unwrap_or("service"));
        let group = &mut job["TaskGroups"][0];
        group["Count"] = json!(self.count());
        match self.r#type.as_deref() {
            None => {
                group["Update"] = json!({"MinHealthyTime": 0});
                group["Migrate"] = json!({
                    "MaxParallel": self.max_parallel.unwrap_or(1), "HealthCheck": self.health_check.as_deref().unwrap_or("checks"),
                    "MinHealthyTime": 0, "HealthyDeadline": 600 * SECOND,
                });
            }
            Some("batch" | "sysbatch") => {
                let script = format!("until [ -e {} ]; do sleep 0.2; done", release.display());
                group["Tasks"][0]["Config"] = json!({"command": "/bin/sh", "args": ["-c", script]});
            }
            Some(_) => {}
        }
        if self.held {
            let check =
                json!({"Type": "http", "Path": "/${node.unique.name}", "Interval": SECOND, "Timeout": 30 * SECOND});
            group["Services"] = json!([{
                "Name": id, "Provider": "nomad", "Address": checks.ip(), "PortLabel": checks.port().to_string(), "Checks": [check],
            }]);
        }
        if self.pinned {
            group["Constraints"] = json!([{"LTarget": "${node.unique.name}", "RTarget": "c1", "Operand": "="}]);
        }
        job
    }
}

/// A cluster with the nodes `c1` and `c2`.
struct TwoNodes {
    api: Api,
    c1: String,
    c2: String,
}

impl TwoNodes {
    fn new(api: Api) -> Self {
        let nodes = api.nodes().unwrap();
        let [c1, c2] = ["c1", "c2"].map(|name| nodes.iter().find(|node| node.name == name).unwrap().id.clone());
        Self { api, c1, c2 }
    }

    /// The answers have the keys `DRAIN/JOB` and `DRAIN/c1`.
    fn answers(&self, expected: &Answers) -> Answers {
        let cases = read_toml::<Cases>("drains/cases.toml");
        let files = tempfile::tempdir().unwrap();
        let mut answers = Answers::new();
        for (name, drain) in &cases.drains {
            let release = files.path().join(name);
            self.run_on_c1(name, drain, &cases, &release);
            for step in &drain.steps {
                self.take_step(step, &release);
                let is_expected = |seen: &Answers| {
                    seen.iter().all(|(case, answer)| {
                        let later = expected.get(case).and_then(|all| all.strip_prefix(answer.as_str()));
                        later.is_some_and(|later| later.is_empty() || later.starts_with("? "))
                    })
                };
                let seen = settle(&is_expected, &|| self.observe(name, drain, step, &answers));
                answers.extend(seen);
            }
            self.remove_jobs(name, drain);
        }
        answers
    }

    fn run_on_c1(&self, name: &str, drain: &DrainCase, cases: &Cases, release: &Path) {
        let file = release.to_owned();
        let status =
            move |request: &instance::Request| if request.line.contains("/c1 ") || file.exists() { 200 } else { 500 };
        let checks = instance::start_for_checks((address::claim(), 0).into(), status);
        self.set_eligibility(&self.c1, "eligible");
        self.set_eligibility(&self.c2, "ineligible");
        let jobs: Vec<_> = drain.jobs.iter().map(|job| (format!("{name}-{job}"), &cases.jobs[job])).collect();
        for (id, job) in &jobs {
            self.api.register(&job.job(id, release, checks)).unwrap();
        }
        for (id, job) in &jobs {
            self.api.wait_running(id, job.count(), SOON);
            wait_for("the job is deployed", SOON, || {
                let deployment = self.api.get(&format!("/v1/job/{id}/deployment"))?;
                ensure!(job.r#type.is_some() || deployment["Status"] == "successful", "{deployment}");
                Ok(())
            });
        }
        self.set_eligibility(&self.c2, "eligible");
    }

    fn set_eligibility(&self, node: &str, eligibility: &str) {
        self.api
            .put(&format!("/v1/node/{node}/eligibility"), &json!({"NodeID": node, "Eligibility": eligibility}))
            .unwrap();
    }

    fn take_step(&self, step: &str, release: &Path) {
        let spec = |deadline: i64| json!({"Deadline": deadline, "IgnoreSystemJobs": step.ends_with(" -ignore-system")});
        let spec = match step.trim_end_matches(" -ignore-system") {
            "release" => return fs::write(release, "").unwrap(),
            "disable" => Value::Null,
            "-no-deadline" => spec(0),
            "-deadline=1s" => spec(SECOND),
            "-force" => spec(-1),
            other => panic!("drains/cases.toml: unknown step {other:?}"),
        };
        let body = json!({"NodeID": self.c1, "DrainSpec": spec, "MarkEligible": spec.is_null()});
        self.api.put(&format!("/v1/node/{}/drain", self.c1), &body).unwrap();
    }

    /// The answers of a drain so far, each with the present state as that after `step`.
    fn observe(&self, name: &str, drain: &DrainCase, step: &str, before: &Answers) -> Result<Answers> {
        let node = self.api.get(&format!("/v1/node/{}", self.c1))?;
        let mut states =
            vec![("c1", format!("{}, {}\n", text(&node["LastDrain"]["Status"]), text(&node["SchedulingEligibility"])))];
        for job in &drain.jobs {
            let mut counts = BTreeMap::<String, usize>::new();
            for alloc in self.api.allocs(&format!("{name}-{job}"))? {
                let node = if alloc.node_id == self.c1 { "c1" } else { "c2" };
                *counts.entry(format!("on {node}: desired {}, {}", alloc.desired, alloc.client)).or_default() += 1;
            }
            states.push((job.as_str(), counts.iter().map(|(state, count)| format!("{count} {state}\n")).collect()));
        }
        let answer = |(subject, state): (&str, String)| {
            let case = format!("{name}/{subject}");
            let answer = format!("{}? {step}\n{state}", before.get(&case).map_or("", String::as_str));
            (case, answer)
        };
        Ok(states.into_iter().map(answer).collect())
    }

    /// Stops the jobs of a drain, whose allocations would hold up the next one.
    fn remove_jobs(&self, name: &str, drain: &DrainCase) {
        for job in &drain.jobs {
            self.api.send("DELETE", &format!("/v1/job/{name}-{job}"), &Value::Null).unwrap().json().unwrap();
        }
    }

    /// A client of Nomad leaves tasks and mounts behind, unless their allocations were collected.
    fn collect_garbage(&self) {
        wait_for("all allocations have ended", SOON, || {
            let allocs = self.api.get("/v1/allocations")?;
            ensure!(
                allocs.as_array().into_iter().flatten().all(|alloc| alloc["ClientStatus"] == "complete"),
                "{allocs}"
            );
            Ok(())
        });
        self.api.get_text(&format!("/v1/client/gc?node_id={}", self.c2)).unwrap();
    }
}

#[test]
fn nodes_are_drained_as_in_nomad() {
    let cluster = Cluster::builder().servers(1).clients(2).start();
    if let Some(nomad) = Nomad::dev(&cluster, "") {
        let _client = nomad.second_client(&cluster);
        let nodes = TwoNodes::new(nomad.api());
        let answers = nodes.answers(&read_answers(ANSWERS));
        nodes.collect_garbage();
        assert_recorded(ANSWERS, &answers);
    }
    let of_orch = TwoNodes::new(cluster.api().with_timeout(SOON)).answers(&differences::expected_of_orch(SUITE));
    differences::assert_only_listed(SUITE, of_orch);
}
