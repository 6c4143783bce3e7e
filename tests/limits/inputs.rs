//! Jobs, HCL, tags and templates of a given size.

use anyhow::Result;
use serde_json::{Value, json};

use crate::target::{Outcome, Target};

/// A batch job with one task, which ends at once and is never tried again.
pub(crate) fn job() -> Value {
    json!({ "ID": "job", "Type": "batch", "TaskGroups": [{
        "Name": "group",
        "RestartPolicy": { "Attempts": 0, "Mode": "fail" },
        "ReschedulePolicy": { "Attempts": 0, "Unlimited": false },
        "Tasks": [{ "Name": "task", "Driver": "mock_driver", "Config": { "run_for": "1ms" } }],
    }]})
}

/// [`job`] with one more field. `path` leads to it from the job, with slashes.
pub(crate) fn job_with(path: &str, value: impl Into<Value>) -> Value {
    let mut job = job();
    let field = path.split('/').fold(&mut job, |parent, step| match step.parse::<usize>() {
        Ok(position) => &mut parent[position],
        Err(_) => &mut parent[step],
    });
    *field = value.into();
    job
}

/// A job with a text into which `${…}` inserts so many KiB. `value` makes the task's `field` of it.
pub(crate) fn inserting(kibibytes: usize, field: &str, value: fn(String) -> Value) -> Value {
    let mut job = job_with(&format!("TaskGroups/0/Tasks/0/{field}"), value("${NOMAD_META_a}".repeat(kibibytes)));
    job["Meta"] = json!({ "a": letters(1024) });
    job
}

/// A recommendation for [`job`] whose `Meta` and `Stats` have so many bytes of JSON.
pub(crate) fn recommendation(bytes: usize) -> Value {
    let meta = json!({ "a": letters(bytes - r#"{"a":""}{}"#.len()) });
    json!({ "JobID": "job", "Group": "group", "Task": "task", "Resource": "CPU", "Value": 50, "Meta": meta })
}

pub(crate) fn letters(count: usize) -> String {
    "a".repeat(count)
}

/// A job whose constraints have these patterns.
pub(crate) fn constrained(patterns: impl IntoIterator<Item = String>) -> Value {
    let constraint = |pattern| json!({ "LTarget": "${node.unique.name}", "Operand": "regexp", "RTarget": pattern });
    job_with("Constraints", patterns.into_iter().map(constraint).collect::<Value>())
}

/// A pattern with so many states, which matches any text. Patterns with different `number`s mostly differ.
pub(crate) fn pattern(states: usize, number: usize) -> String {
    let letter = ('b'..='z').cycle().nth(number).unwrap_or('b');
    let rest = states - 3;
    format!("|{}{}", "a{1000}".repeat(rest / 2000), letter.to_string().repeat(rest % 2000))
}

/// Patterns with so many states together.
pub(crate) fn patterns(states: usize) -> impl Iterator<Item = String> {
    const EACH: usize = 50_000;
    (0..states / EACH).map(move |number| pattern(if number == 0 { EACH + states % EACH } else { EACH }, number))
}

/// A job with a service whose tags are these, after `traefik.http.`.
pub(crate) fn tagged(tags: impl IntoIterator<Item = String>) -> Value {
    let tags: Vec<_> = tags.into_iter().map(|tag| format!("traefik.http.{tag}")).collect();
    job_with(
        "TaskGroups/0/Services",
        json!([{ "Name": "shop", "PortLabel": "80", "Address": "192.0.2.1", "Tags": tags }]),
    )
}

pub(crate) fn routers(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("routers.r{number}.rule=Host(`h{number}`)"))
}

/// So many routes that use one middleware of almost 1 MiB.
pub(crate) fn large_middleware(uses: usize) -> Value {
    let large = format!("middlewares.m.addprefix.prefix=/{}", letters((1 << 20) - 100));
    tagged(routers(uses).chain((0..uses).map(|number| format!("routers.r{number}.middlewares=m"))).chain([large]))
}

/// Accepted if the validation of `job` lists all its findings.
pub(crate) fn findings(target: &Target, job: &Value) -> Result<Outcome> {
    let (status, body) = target.put_text("/v1/validate/job", &json!({ "Job": job }).to_string())?;
    Ok(match body.find("only the first") {
        Some(start) => Outcome::Refused(format!("{:.38}, in {} bytes", &body[start..], body.len())),
        None => crate::target::outcome((status, body)),
    })
}

pub(crate) fn dispatch(target: &Target, request: &Value) -> Result<Outcome> {
    target.api().register(&job_with("ParameterizedJob", json!({ "Payload": "optional" })))?;
    target.put("/v1/job/job/dispatch", request)
}

/// A job file with `config` in the block of that name, which is on the fourth level.
pub(crate) fn hcl(config: &str) -> String {
    format!("job j {{\ngroup g {{\ntask t {{\nconfig {{\n{config}\n}}\n}}\n}}\n}}\n")
}

/// A job file that evaluates `expression`, and keeps only the length of the result.
pub(crate) fn evaluating(expression: &str) -> String {
    hcl(&format!("x = length({expression})"))
}

/// A job file of so many words, punctuation marks and lines, nearly all in a list of `element`, which has `each` of them.
pub(crate) fn list_of(element: &str, each: usize, tokens: usize) -> String {
    const OTHERS: usize = 31;
    let rest = tokens - OTHERS;
    evaluating(&format!("[{}{}]", element.repeat(rest / each), "\n".repeat(rest % each)))
}

/// `dynamic` blocks that are nested so deep, each with `width` rounds, around `content`.
pub(crate) fn dynamic(depth: usize, width: usize, content: &str) -> String {
    let open = format!("dynamic a {{\nfor_each = range({width})\ncontent {{\n");
    hcl(&format!("{}{content}{}", open.repeat(depth), "}\n}\n".repeat(depth)))
}

pub(crate) fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

pub(crate) fn template(text: &str) -> Value {
    job_with("TaskGroups/0/Tasks/0/Templates", json!([{ "EmbeddedTmpl": text, "DestPath": "local/out" }]))
}

/// A job whose template reads a file of so many bytes, which an earlier task makes.
pub(crate) fn reading_template(bytes: usize) -> Value {
    let mut job = template(r#"{{ file "/alloc/large" | len }}"#);
    let config = json!({ "command": "truncate", "args": ["-s", bytes.to_string(), "${NOMAD_ALLOC_DIR}/large"] });
    let maker = json!({ "Name": "maker", "Driver": "raw_exec", "Config": config, "Lifecycle": { "Hook": "prestart" } });
    job["TaskGroups"][0]["Tasks"] = json!([maker, job["TaskGroups"][0]["Tasks"][0]]);
    job
}
