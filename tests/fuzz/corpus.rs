//! Valid inputs, from which the fuzzer makes the others.

use std::fs;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

pub(crate) const POLICIES: &[&str] = &[
    "namespace \"app-*\" {\n  policy = \"read\"\n  capabilities = [\"submit-job\"]\n  variables {\n    path \"a/*\" {\n      \
     capabilities = [\"list\"]\n    }\n  }\n}\nnode {\n  policy = \"write\"\n}\nhost_volume \"*\" {\n  policy = \"deny\"\n}\n",
    r#"{"namespace": {"default": {"policy": "write"}}, "operator": {"policy": "read"}}"#,
];

pub(crate) const DOCUMENTS: &[&str] = &[
    "base: &a {x: 1, y: [a, b]}\nlist: &b [*a, *a]\nmore:\n  - *b\n  - <<: *a\ntext: |\n  line\n",
    r#"{"a": [1, 2.5e3, {"b": null}], "c": "\u00e9\n", "d": true}"#,
];

pub(crate) const KUBE: &[&str] = &[
    include_str!("../../examples/kube/visits.yaml"),
    "{apiVersion: batch/v1, kind: Job, metadata: {name: a}, spec: {backoffLimit: 010, template: {metadata: {labels: {a: b}}, spec: {\
     restartPolicy: Never, containers: [{name: a, image: a, args: [$(A)$$], resources: {limits: {cpu: 1e3, memory: 1.5Gi}}, \
     livenessProbe: {grpc: {port: 1}, periodSeconds: 4294967295, failureThreshold: 3}}]}}}}\n---\n\
     {apiVersion: v1, kind: Service, metadata: {name: a}, spec: {selector: {a: b}, ports: [{port: 80}]}}\n---\n\
     {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: a}, spec: {parentRefs: [{name: a}], rules: [{\
     matches: [{path: {value: /a}}], backendRefs: [{name: a, port: 80}], \
     filters: [{type: RequestRedirect, requestRedirect: {path: {replacePrefixMatch: /b}}}]}]}}",
];

pub(crate) const COMPOSE: &[&str] = &[
    include_str!("../../examples/compose/compose.yaml"),
    "x-a: &a\n  image: ${A:-a}\n  environment: [B=$$B, C]\nservices:\n  a:\n    <<: *a\n    ports: ['[::1]:80-81:8-9/udp']\n    \
     mem_limit: 1.5g\n    restart: on-failure:3\n  b:\n    extends: a\n    tmpfs: /t:size=1k\n    volumes: !override [./a:/a:ro]\n    \
     deploy: {replicas: 2, update_config: {delay: 1m5s}}\n",
    "A=a #b\nexport B=\"${A:+$A}\\n\"\nC='$A\n'\nD\nE=${F-${G:-{}}}\n",
];

pub(crate) const GO_SYNTAX: &[&str] =
    &[r"^(?:a|b)[0-9]{2}\.example\.(com|org)$", r"(?i)\Qa.b\E[^\d\s]+?\x41\b", "1h30m15.5s", "-250ms", "9223372036s"];

pub(crate) const SCHEDULES: &[&str] = &["*/5 1-3 * * MON-FRI", "0 30 2 L * ? 2030", "15 10 15W 2,8 5#3", "@daily"];

pub(crate) const RESPONSES: &[&str] = &[
    "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nX-A: b\r\n\r\nhelloHTTP",
    "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip, chunked\r\n\r\n5;a=b\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n",
    "HTTP/1.0 404  Not Found\r\nX-A : folded\r\n line\r\nConnection: keep-alive\r\n\r\nuntil the end",
];

pub(crate) fn of(inputs: &[&str]) -> Vec<String> {
    inputs.iter().map(|input| (*input).to_owned()).collect()
}

fn path(in_repository: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(in_repository)
}

pub(crate) fn files(directories: &[&str], extension: &str) -> Vec<String> {
    let entries = directories.iter().flat_map(|directory| fs::read_dir(path(directory)).unwrap());
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths.sort();
    paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect()
}

fn table(file: &str) -> Table {
    toml::from_str(&fs::read_to_string(path(file)).unwrap()).unwrap()
}

fn texts(value: Option<&Value>) -> Vec<&str> {
    match value {
        Some(Value::String(text)) => vec![text],
        Some(Value::Array(items)) => items.iter().flat_map(|item| texts(Some(item))).collect(),
        Some(Value::Table(fields)) => fields.values().flat_map(|field| texts(Some(field))).collect(),
        _ => Vec::new(),
    }
}

/// The tags of each case of the comparison with Traefik, one a line.
pub(crate) fn route_tags() -> Vec<String> {
    let tags = |case: &Value| {
        let rule = case.get("rule").and_then(Value::as_str).unwrap_or("HOST").replace("HOST", "Host(`a.test`)");
        let mut tags = vec![format!("routers.web.rule={rule}")];
        let mut names = Vec::new();
        for (number, options) in texts(case.get("middlewares")).into_iter().enumerate() {
            names.push(format!("m{number}"));
            tags.extend(options.lines().map(|option| format!("middlewares.m{number}.{option}")));
        }
        tags.push(format!("routers.web.middlewares={}", names.join(",")));
        tags.extend(texts(case.get("tags")).into_iter().map(str::to_owned));
        let tags: String = tags.iter().map(|tag| format!("\ntraefik.http.{tag}")).collect();
        format!("traefik.enable=true{}", tags.replace("NAME", "web").replace("INSTANCE", "127.0.0.1:80"))
    };
    let of_fabio =
        "urlprefix-a.test:80/a strip=/a redirect=301,https://$host$path\nurlprefix-:5432 proto=tcp".to_owned();
    table("tests/compare/traefik/cases.toml")["case"].as_table().unwrap().values().map(tags).chain([of_fabio]).collect()
}

/// Each line of the templates that are compared with Nomad.
pub(crate) fn templates() -> Vec<String> {
    let cases = Value::Table(table("tests/compare/nomad/cases.toml"));
    texts(Some(&cases)).into_iter().flat_map(str::lines).filter(|text| text.contains("{{")).map(str::to_owned).collect()
}
