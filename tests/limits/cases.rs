//! The rows of the first table in `docs/limits.md`, each with its cases.

use anyhow::Result;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::inputs::{
    constrained, dispatch, dynamic, evaluating, findings, hcl, inserting, job, job_with, large_middleware, letters,
    list_of, nested, pattern, patterns, reading_template, recommendation, routers, tagged, template,
};
use crate::target::{Outcome, Setup, Target, outcome};
use crate::{connections, intentions, proxy, services};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const VALIDATE: &str = "/v1/validate/job";

/// A row, in the words of the table. `input` is the bold part of the first column.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) input: &'static str,
    pub(crate) limit: &'static str,
    pub(crate) value: &'static str,
    pub(crate) cases: &'static [Case],
}

/// Puts an input of some size to an agent.
type Probe = fn(&Target, usize) -> Result<Outcome>;

#[derive(Debug)]
pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) accepted: usize,
    pub(crate) refused: usize,
    /// The third size, as a multiple of `accepted`.
    factor: usize,
    /// A part of the answer at the size `refused`.
    pub(crate) reason: &'static str,
    pub(crate) probe: Probe,
    pub(crate) setup: Setup,
    /// Whether the probe mostly waits. It ends with the refusal, so a larger size would show nothing new.
    pub(crate) is_timeout: bool,
}

impl Case {
    pub(crate) fn sizes(&self) -> impl Iterator<Item = usize> + use<> {
        [self.accepted, self.refused].into_iter().chain((!self.is_timeout).then_some(self.accepted * self.factor))
    }

    const fn on(self, setup: Setup) -> Self {
        Self { setup, ..self }
    }
}

/// A limit that is a number of things which the probe controls.
const fn exact(name: &'static str, limit: usize, reason: &'static str, probe: Probe) -> Case {
    between(name, (limit, limit + 1), reason, probe)
}

/// A limit on an estimate, or on something that the probe controls only roughly.
const fn between(name: &'static str, (accepted, refused): (usize, usize), reason: &'static str, probe: Probe) -> Case {
    Case { name, accepted, refused, factor: 100, reason, probe, setup: Setup::Server, is_timeout: false }
}

/// The kernel rounds long timeouts up by as much as an eighth.
const fn timeout(name: &'static str, seconds: usize, reason: &'static str, probe: Probe) -> Case {
    Case { is_timeout: true, ..between(name, (seconds * 5 / 6, seconds * 7 / 6), reason, probe) }
}

/// Asks for the log of a job that does not exist, which is noticed after the parameters were accepted.
fn job_log(target: &Target, query: &str) -> Result<Outcome> {
    Ok(match target.get(&format!("/v1/orch/job-logs?job=absent&{query}"), "")? {
        Outcome::Refused(reason) if reason.contains("job not found") => Outcome::Accepted,
        other => other,
    })
}

/// Registers a volume whose plugin does not exist, which is noticed after the volume was accepted.
fn csi_volume(target: &Target, field: &str, value: serde_json::Value) -> Result<Outcome> {
    let capability = json!({ "AccessMode": "single-node-writer", "AttachmentMode": "file-system" });
    let mut volume = json!({ "ID": "data", "PluginID": "absent", "RequestedCapabilities": [capability] });
    volume[field] = value;
    Ok(match target.put("/v1/volumes", &json!({ "Volumes": [volume] }))? {
        Outcome::Refused(reason) if reason.contains("no CSI plugin") => Outcome::Accepted,
        other => other,
    })
}

fn staged(target: &Target, label: &str, stages: Vec<String>) -> Result<Outcome> {
    let mut job = job_with("Type", "system");
    job["TaskGroups"][0]["ReschedulePolicy"] = Value::Null;
    job["TaskGroups"][0]["Update"] = json!({ "StageLabel": label, "Stages": stages });
    target.register(&job)
}

/// Lets the rows stand below their input, as in the document.
macro_rules! table {
    ($($input:literal { $($limit:literal: $value:literal => $cases:expr,)* })*) => {
        &[$($(Row { input: $input, limit: $limit, value: $value, cases: &$cases },)*)*]
    };
}

pub(crate) const TABLE: &[Row] = table! {
    "Connections" {
        "Time until the head of the first request": "30 seconds" => [
            timeout("first request", 30, "closed", connections::first_request),
        ],
        "Time without a request": "3 minutes; in HTTP/2, 3 to 6" => [
            timeout("idle connection", 180, "closed", connections::idle),
        ],
        "Time until a client that has vanished is noticed": "2 minutes" => [
            timeout("vanished client", 120, "closed", connections::vanished).on(Setup::Public),
        ],
        "Headers of a request": "100 in HTTP/1; less than 64 KiB in HTTP/2" => [
            exact("headers", 100, "431", |target, n| target.get("/v1/jobs", &"X: a\r\n".repeat(n - 3))),
            exact("headers of HTTP/2", 64 * KIB - 1, "without a body", connections::http2_headers),
        ],
    }
    "Requests" {
        "Connections from one address": "100, except on loopback (`limits.http_max_conns_per_client`)" => [
            exact("connections", 100, "100 connections", connections::from_one_address).on(Setup::Public),
        ],
        "Body": "16 MiB" => [
            exact("body", 16 * MIB, "longer than", |target, n| target.put_filled(VALIDATE, &json!({ "Job": job(), "x": "FILL" }), n)),
        ],
        "Body on a route that needs no token, such as a login": "128 KiB" => [
            exact("body of a login", 128 * KIB, "longer than", |target, n| {
                Ok(match target.put_filled("/v1/acl/login", &json!({ "AuthMethodName": "absent", "LoginToken": "FILL" }), n)? {
                    Outcome::Refused(reason) if reason.contains("absent") => Outcome::Accepted,
                    other => other,
                })
            })
            .on(Setup::Secured),
        ],
        "Body without a token where tokens are checked, whatever the policy `anonymous` allows": "128 KiB" => [
            exact("body without a token", 128 * KIB, "without a token", |target, n| {
                target.put_filled(VALIDATE, &json!({ "Job": job(), "x": "FILL" }), n)
            })
            .on(Setup::Secured),
        ],
        "Body once it is parsed, estimated": "64 MiB: about 90,000 objects" => [
            between("objects of a body", (90_000, 92_000), "too many elements", |target, n| {
                target.put_text(VALIDATE, &format!(r#"{{"Job":{{}},"x":[{}0]}}"#, r#"{"a":0},"#.repeat(n))).map(outcome)
            }),
        ],
        "HCL of a job with its variables, or of a policy": "250,000 words, punctuation marks and lines: about 1 MB" => [
            exact("HCL list of numbers", 250_000, "250000 words", |target, n| target.parse(&list_of("1,", 2, n))),
            exact("HCL list of maps", 250_000, "250000 words", |target, n| target.parse(&list_of("{a=1},", 6, n))),
            between("HCL list in bytes", (150_000, 4_000_000), "250000 words", |target, n| target.parse(&list_of("1,", 2, n))),
        ],
        "Pause within a body": "30 seconds" => [
            timeout("pause in a body", 30, "stalled", connections::stalled_body),
        ],
        "Path and query": "65,534 bytes" => [
            exact("query", 65_534, "414", |target, n| target.get(&format!("/v1/jobs?prefix={}", letters(n - 16)), "")),
        ],
        "`filter`": "8 KiB, 31 nested parentheses" => [
            exact("filter", 8 * KIB, "8192", |target, n| target.get(&format!("/v1/jobs?filter=ID==%22{}%22", letters(n - 6)), "")),
            exact("nesting of a filter", 31, "nests less deeply", |target, n| {
                target.get(&format!("/v1/jobs?filter={}", nested("(", "ID==a", ")", n)), "")
            }),
        ],
        "`search` in the statuses of jobs": "1 KiB" => [
            exact("search for jobs", KIB, "longer than 1024", |target, n| target.get(&format!("/v1/jobs/statuses?search={}", letters(n)), "")),
        ],
        "`grep` and `tail` of a [job's log](logs.md#the-api)": "1 KiB; 100,000 lines" => [
            exact("pattern for a log", KIB, "longer than 1024", |target, n| job_log(target, &format!("grep={}", letters(n)))),
            exact("lines of a log", 100_000, "at most 100000", |target, n| job_log(target, &format!("tail={n}"))),
        ],
        "Text of a fuzzy search": "1 KiB" => [
            exact("fuzzy search", KIB, "longer than 1024", |target, n| target.put("/v1/search/fuzzy", &json!({ "Text": letters(n) }))),
        ],
        "`every` of the event stream": "30 seconds" => [
            exact("every of events", 30, "up to 30s", |target, n| connections::streams(target, &format!("/v1/event/stream?every={n}s"), 1)),
        ],
        "Name of the agent or node pool in a join token": "256 bytes" => [
            exact("name in a join token", 256, "256", |target, n| {
                target.put("/v1/acl/identity/client-introduction-token", &json!({ "NodeName": letters(n) }))
            }),
        ],
        "Scheduler workers of a server": "1,024" => [
            exact("scheduler workers", 1024, "1024", |target, n| {
                target.put("/v1/agent/schedulers/config", &json!({ "num_schedulers": n }))
            }),
        ],
        "Monitors of one agent's log": "32; more get status 429" => [
            exact("monitors", 32, "32 monitors", |target, n| connections::streams(target, "/v1/agent/monitor", n)),
        ],
        "Dynamic metadata of a node, keys and values together": "64 KiB" => [
            exact("dynamic metadata", 64 * KIB, "65536 bytes", |target, n| {
                target.put("/v1/client/metadata", &json!({ "Meta": { "k": letters(n - 1) } }))
            })
            .on(Setup::Node),
        ],
        "Selectors and jobs of a [simulation](simulate.md); nodes that it adds; allocations that it adds, also those of system jobs on added nodes": "100; 10,000; 250,000" => [
            exact("allocations of a simulation", 250_000, "the limit is 250000", |target, n| {
                let task = json!({ "Name": "t", "Driver": "raw_exec", "Config": { "command": "true" } });
                let job = |first: usize| {
                    let group = json!({ "Name": "g", "Count": (n - first).min(50_000), "Tasks": [task] });
                    json!({ "ID": format!("from-{first}"), "TaskGroups": [group] })
                };
                let jobs: Vec<_> = (0..n).step_by(50_000).take(100).map(job).collect();
                target.put("/v1/orch/simulate", &json!({ "Jobs": jobs }))
            })
            .on(Setup::Node),
            exact("selectors of a simulation", 100, "the limit is 100", |target, n| {
                target.put("/v1/orch/simulate", &json!({ "Lose": vec!["pool=default"; n] }))
            })
            .on(Setup::Node),
            exact("nodes of a simulation", 10_000, "the limit is 10000", |target, n| {
                target.put("/v1/orch/simulate", &json!({ "Add": [{ "Like": "pool=default", "Count": n }] }))
            })
            .on(Setup::Node),
        ],
        "`Meta` and `Stats` of a [recommendation](sizing.md); IDs that one request applies or dismisses": "16 KiB; 1,000" => [
            exact("notes of a recommendation", 16 * KIB, "the limit is 16384", |target, n| {
                target.register(&job())?;
                target.put("/v1/recommendation", &recommendation(n))
            }),
            exact("dismissed recommendations", 1000, "1 to 1000", |target, n| {
                target.register(&job())?;
                let id = target.api().put("/v1/recommendation", &recommendation(100))?["ID"].clone();
                target.put("/v1/recommendations/apply", &json!({ "Dismiss": vec![id; n] }))
            }),
        ],
        "Writes that wait on one server": "2,048; more get status 429" => [
            exact("waiting writes", 2048, "2048 pending writes", connections::waiting_writes).on(Setup::Pair),
        ],
        "Blocking queries on one agent": "20,000; more get status 429" => [
            // Two million take minutes, in which the first connections time out.
            Case { factor: 10, ..exact("blocking queries", 20_000, "20000 blocking queries", connections::blocking_queries) },
        ],
    }
    "Jobs" {
        "Size in the replicated log": "8 MiB" => [
            between("size of a job", (8 * MIB - 4 * KIB, 8 * MIB + KIB), "log entry", |target, n| {
                target.put_filled("/v1/jobs", &json!({ "Job": template("FILL") }), n)
            }),
        ],
        "ID and name of a job, name of a group or service, prefix of a dispatched job": "1,024 bytes" => [
            exact("ID of a job", KIB, "1024", |target, n| target.run(&job_with("ID", letters(n)))).on(Setup::Node),
            exact("name of a job", KIB, "1024", |target, n| target.run(&job_with("Name", letters(n)))).on(Setup::Node),
            exact("name of a group", KIB, "1024", |target, n| target.run(&job_with("TaskGroups/0/Name", letters(n)))).on(Setup::Node),
            exact("name of a service", KIB, "1024", |target, n| {
                // Without a variable, it would have to be a label of DNS.
                target.register(&job_with("TaskGroups/0/Services", json!([{ "Name": format!("${{{}}}", letters(n - 3)) }])))
            }),
            exact("prefix of a dispatch", KIB, "1024", |target, n| dispatch(target, &json!({ "IdPrefixTemplate": letters(n) }))),
        ],
        "Name of a task": "200 bytes" => [
            exact("name of a task", 200, "200", |target, n| target.run(&job_with("TaskGroups/0/Tasks/0/Name", letters(n))))
                .on(Setup::Node),
        ],
        "`depends_on` blocks of one job, group or task": "100" => [
            exact("dependencies", 100, "the limit is 100", |target, n| {
                target.put("/v1/jobs", &json!({ "Job": job_with("DependsOn", vec![json!({ "Job": "other" }); n]) }))
            }),
        ],
        "`stages` of an `update` block; length of each, and of `stage_label`": "20; 63 bytes" => [
            exact("stages", 20, "more than 20", |target, n| staged(target, "ring", (0..n).map(|n| n.to_string()).collect())),
            exact("name of a stage", 63, "63 bytes", |target, n| staged(target, "ring", vec![letters(n)])),
            exact("label of stages", 63, "63 bytes", |target, n| staged(target, &letters(n), vec![letters(1)])),
        ],
        "Constraints, affinities, spreads and datacenters of a job, counted for each group after the first":
            "32 MiB; each counts 200 bytes more" => [
            between("groups that inherit a large constraint", (32, 33), "split the job", |target, n| {
                let mut job = job_with("Constraints", json!([{ "LTarget": "${meta.a}", "RTarget": letters(MIB) }]));
                let tasks = job["TaskGroups"][0]["Tasks"].clone();
                job["TaskGroups"] = (0..n).map(|n| json!({ "Name": format!("g{n}"), "Count": 0, "Tasks": tasks })).collect();
                target.register(&job)
            }),
        ],
        "Sum of all counts": "50,000 (`server.job_max_count`)" => [
            exact("count", 50_000, "50000", |target, n| target.register(&job_with("TaskGroups/0/Count", n))),
        ],
        "Payload of a dispatch": "16 KiB" => [
            exact("payload", 16 * KIB, "maximum size", |target, n| {
                dispatch(target, &json!({ "Payload": BASE64_STANDARD.encode(letters(n)) }))
            }),
        ],
        "Pattern of a constraint, a route or `regex_replace`":
            "8 KiB, and 100,000 states with its repetitions written out: `.{1000}` has 13,000" => [
            exact("length of a pattern", 8 * KIB, "8192 bytes", |target, n| target.register(&constrained([letters(n)]))).on(Setup::Node),
            exact("states of a pattern", 100_000, "100000 states", |target, n| target.run(&constrained([pattern(n, 0)]))).on(Setup::Node),
        ],
        "All patterns together": "1 million states" => [
            exact("patterns of a job", 1_000_000, "1000000 states", |target, n| target.run(&constrained(patterns(n)))).on(Setup::Node),
            between("constraints with patterns", (1000, 1300), "1000000 states", |target, n| {
                target.run(&constrained((0..n).map(|number| format!(r"^\w{{1,200}}(\.n{number})?\d{{0,200}}$"))))
            })
            .on(Setup::Node),
        ],
        "Text that `${…}` inserts into the settings and services of a task": "4 MiB" => [
            exact("KiB inserted into env", 4096, "4 MiB", |target, n| target.run(&inserting(n, "Env", |text| json!({ "B": text })))).on(Setup::Node),
            exact("KiB inserted into a tag", 4096, "4 MiB", |target, n| {
                target.run(&inserting(n, "Services", |text| json!([{ "Name": "shop", "Provider": "nomad", "Tags": [text] }])))
            })
            .on(Setup::Node),
        ],
        "Errors that are listed, and warnings": "100 each" => [
            exact("errors", 100, "100 errors", |target, n| {
                let unknown = |number| json!({ "LTarget": "a", "Operand": format!("x{number}"), "RTarget": "b" });
                findings(target, &job_with("Constraints", (0..n).map(unknown).collect::<Vec<_>>()))
            }),
            exact("warnings", 100, "100 warnings", |target, n| findings(target, &tagged((0..n).map(|number| format!("x{number}=1"))))),
        ],
    }
    "HCL files" {
        "Nesting of blocks and expressions; in `config`, labels count too": "64 levels" => [
            exact("nesting of blocks", 64, "64 levels", |target, n| target.parse(&hcl(&nested("a {\n", "", "}\n", n - 4)))),
            exact("labels of a block", 64, "64 levels", |target, n| target.parse(&hcl(&format!("a {}{{}}", "b ".repeat(n))))),
        ],
        "Operators in a row": "128" => [
            exact("operators", 128, "128 operators", |target, n| target.parse(&hcl(&format!("x = 1{}", " + 1".repeat(n))))),
        ],
        "Nesting of a value": "100 levels" => [
            exact("nesting of a value", 100, "100 levels", |target, n| {
                let locals: String = (0..n - 1).map(|level| format!("l{} = [local.l{level}]\n", level + 1)).collect();
                target.parse(&format!("locals {{\nl0 = 0\n{locals}}}\n{}", hcl("")))
            }),
        ],
        "Numbers of `range`; width in `format`": "1,024; 4,096" => [
            exact("numbers of range", 1024, "1024 numbers", |target, n| target.parse(&evaluating(&format!("range({n})")))),
            exact("width in format", 4096, "4096", |target, n| target.parse(&evaluating(&format!(r#"[format("%{n}s", "")]"#)))),
        ],
        "Splats, `[*]` and `.*`, in one reference": "8" => [
            exact("splats", 8, "8 splats", |target, n| target.parse(&evaluating(&format!("[1]{}", "[*]".repeat(n))))),
        ],
        "Keys of maps that are repeated, each on a line of its own": "16" => [
            exact("repeated keys", 16, "in the map already", |target, n| target.parse(&hcl(&format!("x = {{\n{}}}", "a = 1\n".repeat(n + 1))))),
        ],
        "Values that expressions and `dynamic` blocks create, and blocks that tasks inherit": "64 MiB; a block counts as 1 KB" => [
            between("MiB of strings", (63, 65), "too much", |target, n| {
                let mebibyte = format!(r#"[for b in range(16) : "{}"]"#, letters(64 * KIB));
                target.parse(&evaluating(&format!("[for a in [{}] : {mebibyte}]", "1,".repeat(n))))
            }),
            between("thousands of maps in a loop", (80, 100), "too much", |target, n| {
                target.parse(&evaluating(&format!("[for a in [{}] : [{}]]", "1,".repeat(n), "{a = 1},".repeat(1000))))
            }),
            between("width of nested dynamic", (240, 260), "too much", |target, n| target.parse(&dynamic(2, n.min(1024), ""))),
            between("depth of nested dynamic", (12, 16), "too much", |target, n| target.parse(&dynamic(n, 2, ""))),
            between("blocks in dynamic", (64, 68), "too much", |target, n| target.parse(&dynamic(1, 1000, &"b {}\n".repeat(n)))),
        ],
        "Document for `jsondecode` or `yamldecode` once it is parsed, aliases included": "64 MiB" => [
            between("objects for jsondecode", (90_000, 92_000), "too many elements", |target, n| {
                target.parse(&evaluating(&format!(r#"jsondecode(replace("[{}0]", "a", "{{\"a\":0}},"))"#, letters(n))))
            }),
            between("MiB of YAML aliases", (63, 65), "too many elements", |target, n| {
                target.parse(&evaluating(&format!(r#"yamldecode("[&a {}{}]")"#, letters(64 * KIB), ", *a".repeat(16 * n))))
            }),
        ],
        "Nesting of JSON and YAML, also in templates and requests": "127 levels in JSON, 128 in YAML" => [
            exact("nesting of a body", 127, "recursion limit", |target, n| {
                target.put_text(VALIDATE, &format!(r#"{{"Job":{{}},"x":{}}}"#, nested("[", "", "]", n - 1))).map(outcome)
            }),
            exact("nesting for jsondecode", 127, "recursion limit", |target, n| {
                target.parse(&evaluating(&format!(r#"jsondecode("{}")"#, nested("[", "", "]", n))))
            }),
            between("brackets for yamldecode", (128, 200_000), "recursion limit", |target, n| {
                let text = |bracket| format!(r#"${{replace("{}", "a", "{bracket}")}}"#, letters(n));
                target.parse(&evaluating(&format!(r#"yamldecode("{}{}")"#, text('['), text(']'))))
            }),
            exact("nesting for parseYAML", 128, "recursion limit", |target, n| {
                target.run(&template(&format!(r#"{{{{ parseYAML "{}" | len }}}}"#, nested("[", "", "]", n))))
            })
            .on(Setup::Node),
        ],
    }
    "Services" {
        "Their size, times their instances": "64 MiB" => [
            between("tags times instances", (400, 500), "64 MiB", |target, n| {
                let mut job = tagged(vec!["a".to_owned(); 1000]);
                job["TaskGroups"][0]["Count"] = n.into();
                target.register(&job)
            }),
        ],
    }
    "Routes" {
        "Routes": "1,000" => [
            exact("routes", 1000, "1000 routes", |target, n| target.register(&tagged(routers(n)))),
        ],
        "Nesting of a rule": "32 levels" => [
            exact("nesting of a rule", 32, "32 levels", |target, n| {
                target.register(&tagged([format!("routers.r.rule={}", nested("(", "Host(`a`)", ")", n))]))
            }),
        ],
        "Middlewares of a route, with those in its chains": "100" => [
            exact("middlewares", 100, "100 middlewares", |target, n| {
                let used = format!("routers.r0.middlewares={}", vec!["m"; n].join(","));
                target.register(&tagged(routers(1).chain([used, "middlewares.m.addprefix.prefix=/a".to_owned()])))
            }),
        ],
        "Options of middlewares and load balancers, counted for each use": "16 MiB" => [
            exact("MiB of options", 16, "16 MiB of options", |target, n| target.register(&large_middleware(n))),
        ],
        "All patterns together": "200,000 states" => [
            exact("patterns of a service", 200_000, "200000 states", |target, n| {
                let rule = |(number, pattern)| format!("routers.r{number}.rule=PathRegexp(`{pattern}`)");
                target.register(&tagged(patterns(n).enumerate().map(rule)))
            }),
        ],
    }
    "Proxied requests" {
        "Pause within a body, except in gRPC": "60 seconds" => [
            timeout("pause in a proxied body", 60, "400", proxy::stalled_body).on(Setup::Proxy),
        ],
        "Length of a path or header, times the states of a pattern that searches it": "8 million; more get status 414" => [
            exact("path for a pattern", 400, "414", proxy::path_for_pattern).on(Setup::Proxy),
        ],
    }
    "Templates" {
        "Time": "10 seconds, and 5 million steps" => [
            between("steps of a template", (4_990_000, 5_010_000), "5000000 steps", |target, n| {
                // Each round takes 1,002 steps.
                let rounds = format!("{{{{ range loop {} }}}}", n / 1002);
                target.run(&template(&format!("{{{{ $l := loop 1000 }}}}{rounds}{{{{ range $l }}}}{{{{ end }}}}{{{{ end }}}}")))
            })
            .on(Setup::Node),
            Case {
                is_timeout: true,
                ..between("hashes in a template", (10, 1_000_000), "time limit", |target, n| {
                    let rounds = format!("{{{{ range loop {n} }}}}{{{{ $h := sha256Hex $s }}}}{{{{ end }}}}");
                    target.run(&template(&format!(r#"{{{{ $s := sprig_repeat {MIB} "a" }}}}{rounds}"#)))
                })
                .on(Setup::Node)
            },
        ],
        "Values that it creates, parsed JSON and YAML included": "256 MiB" => [
            between("MiB of a template", (255, 257), "256 MiB", |target, n| {
                let variable = |number| format!(r#"{{{{ $v{number} := sprig_repeat {MIB} "a" }}}}"#);
                target.run(&template(&(0..n).map(variable).collect::<String>()))
            })
            .on(Setup::Node),
        ],
        "Nesting of blocks and parentheses; with calls of named templates": "100 levels; 400" => [
            between("nesting of a template", (98, 101), "100", |target, n| target.run(&template(&nested("{{ if 1 }}", "", "{{ end }}", n))))
                .on(Setup::Node),
            between("calls of a template", (195, 205), "400 levels", |target, n| {
                let body = r#"{{ if gt . 0 }}{{ template "t" (subtract 1 .) }}{{ end }}"#;
                target.run(&template(&format!(r#"{{{{ define "t" }}}}{body}{{{{ end }}}}{{{{ template "t" {n} }}}}"#)))
            })
            .on(Setup::Node),
        ],
        "Occurrences of `else`": "2,000" => [
            exact("else", 2000, "2000 occurrences", |target, n| target.run(&template(&"{{ if 1 }}{{ else }}{{ end }}".repeat(n)))).on(Setup::Node),
        ],
        "Parts of a key for `explode` and `explodeMap`": "100" => [
            exact("parts of a key", 100, "100 parts", |target, n| {
                target.run(&template(&format!(r#"{{{{ sprig_dict "{}" 1 | explodeMap | len }}}}"#, "a/".repeat(n))))
            })
            .on(Setup::Node),
        ],
        "A file that it reads or writes": "Less than 16 MiB" => [
            between("output of a template", (16 * MIB - KIB, 16 * MIB + 1), "16 MiB", |target, n| {
                target.run(&template(&format!(r#"{{{{ sprig_repeat {n} "a" }}}}"#)))
            })
            .on(Setup::Node),
            between("file for a template", (16 * MIB - KIB, 16 * MIB + 1), "16 MiB", |target, n| target.run(&reading_template(n)))
                .on(Setup::Node),
        ],
    }
    "Intentions" {
        "Intentions of a namespace": "10,000" => [
            exact("intentions", 10_000, "10000 intentions", intentions::replace),
        ],
        "Name of a service; ports; description": "63 bytes; 32; 512 bytes" => [
            exact("name in an intention", 63, "up to 63", |target, n| intentions::create(target, "Source", json!({ "Name": letters(n) }))),
            exact("ports of an intention", 32, "32 ports", |target, n| intentions::create(target, "Ports", (1..=n).collect())),
            exact("note of an intention", 512, "512 bytes", |target, n| intentions::create(target, "Description", letters(n).into())),
        ],
        "File of `intention apply`": "1 MiB" => [
            exact("file of intentions", MIB, "larger than 1 MiB", intentions::apply),
        ],
        "Groups behind the source of `intention check`, times those behind its destination, times their intentions": "10 million" => [
            exact("groups of intention check", 31, "too many groups", intentions::check),
        ],
    }
    "Standalone services" {
        "Services of a namespace; their node ports": "1,000; 100" => [
            exact("standalone services", 1000, "1000 standalone services", |target, n| services::many(target, n, |_| json!([]))),
            exact("node ports", 100, "100 node ports", |target, n| {
                services::many(target, n, |number| json!([{ "Name": "a", "Port": 80, "NodePort": 30_000 + number }]))
            }),
        ],
        "Ports of a service; its `select`; its tags": "100; 4 KiB; 16 KiB" => [
            exact("ports of a standalone service", 100, "100 ports", services::with_ports),
            exact("selector", 4 * KIB, "4096 bytes", |target, n| services::put(target, "web", "Select", json!({ "Job": letters(n) }))),
            exact("tags of a standalone service", 16 * KIB, "16384 bytes", |target, n| services::put(target, "web", "Tags", json!([letters(n - 1)]))),
        ],
        "File of `service apply`": "1 MiB" => [
            exact("file of a standalone service", MIB, "larger than 1 MiB", services::apply),
        ],
    }
    "CSI volumes" {
        "ID of a volume or a plugin": "128 bytes" => [
            exact("volume ID", 128, "longer than 128", |target, n| csi_volume(target, "ID", letters(n).into())),
            exact("plugin ID", 128, "longer than 128", |target, n| csi_volume(target, "PluginID", letters(n).into())),
        ],
        "A volume as JSON, with its secrets": "64 KiB" => [
            between("volume", (63 * KIB, 64 * KIB), "64 KiB", |target, n| csi_volume(target, "Secrets", json!({ "a": letters(n) }))),
        ],
    }
    "Variables" {
        "Keys and values together": "64 KiB" => [
            exact("variable", 64 * KIB, "64", |target, n| target.put("/v1/var/large", &json!({ "Items": { "k": letters(n - 1) } }))),
        ],
    }
};
