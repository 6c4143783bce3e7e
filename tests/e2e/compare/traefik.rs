//! The ingress beside Traefik. Both read the same services from one agent, and pass requests on to the same instance.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::ensure;
use orch_tests::cli::output;
use orch_tests::http::Connection;
use orch_tests::{Agent, Cluster, Role, address, jobs, wait_for};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answers, assert_recorded, differences, instance, peer, read_toml};
use crate::SOON;

const SUITE: &str = "traefik";
const ANSWERS: &str = "traefik/answers.txt";

/// Headers that describe one connection or one body.
const FRAMING: [&str; 5] = ["connection", "content-length", "content-type", "date", "transfer-encoding"];
/// Requests from here are those of a proxy in front.
const TRUSTED: &str = "127.0.0.2";

/// `tests/compare/traefik/cases.toml` explains the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Cases {
    case: BTreeMap<String, Case>,
    pairs: Pairs,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct Case {
    rule: Option<String>,
    middlewares: Vec<String>,
    tags: Vec<String>,
    transport: Option<String>,
    is_instance_plain: bool,
    requests: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Pairs {
    middlewares: BTreeMap<String, String>,
    requests: Vec<String>,
}

fn cases() -> BTreeMap<String, Case> {
    let Cases { case: mut cases, pairs } = read_toml("traefik/cases.toml");
    for (first, before) in &pairs.middlewares {
        for (second, after) in pairs.middlewares.iter().filter(|(second, _)| *second != first) {
            let (middlewares, requests) = (vec![before.clone(), after.clone()], pairs.requests.clone());
            cases.insert(format!("{first}-then-{second}"), Case { middlewares, requests, ..Case::default() });
        }
    }
    cases
}

impl Case {
    fn service(&self, name: &str, instance: SocketAddr, tls_instance: SocketAddr) -> Value {
        let mut tags = vec![
            format!(
                "routers.NAME.rule={}",
                self.rule.as_deref().unwrap_or("HOST").replace("HOST", "Host(`NAME.test`)")
            ),
            "routers.NAME-ready.rule=Host(`NAME.ready`)".to_owned(),
            format!("services.NAME.loadbalancer.server.port={}", instance.port()),
        ];
        for (position, options) in self.middlewares.iter().enumerate() {
            tags.extend(options.lines().map(|option| format!("middlewares.NAME-{position}.{option}")));
        }
        let used: Vec<_> = (0..self.middlewares.len()).map(|position| format!("NAME-{position}")).collect();
        tags.extend((!used.is_empty()).then(|| format!("routers.NAME.middlewares={}", used.join(","))));
        if let Some(transport) = &self.transport {
            let port = if self.is_instance_plain { instance.port() } else { tls_instance.port() };
            let mut options = vec![format!("server.port={port}"), "server.scheme=https".to_owned()];
            options.extend((!transport.is_empty()).then(|| format!("serverstransport={transport}")));
            tags.extend(options.iter().map(|option| format!("services.NAME-tls.loadbalancer.{option}")));
            tags.extend(["routers.NAME.service=NAME-tls", "routers.NAME-ready.service=NAME"].map(str::to_owned));
        }
        tags.extend(self.tags.iter().cloned());
        let complete = |tag: &String| {
            let prefix = if tag.starts_with("tcp.") { "traefik." } else { "traefik.http." };
            prefix.to_owned() + &tag.replace("NAME", name).replace("INSTANCE", &instance.to_string())
        };
        let tags: Vec<_> = tags.iter().map(complete).collect();
        json!({"Name": name, "Provider": "nomad", "Address": instance.ip(), "Tags": tags})
    }
}

/// The entry points of one of the two proxies.
#[derive(Clone, Copy)]
struct Proxy {
    plain: SocketAddr,
    tls: SocketAddr,
    instance: SocketAddr,
}

impl Proxy {
    fn on(ip: Ipv4Addr, instance: SocketAddr) -> Self {
        Self { plain: (ip, 8081).into(), tls: (ip, 8443).into(), instance }
    }

    fn answers(self, cases: &BTreeMap<String, Case>) -> Answers {
        for name in cases.keys() {
            wait_for(&format!("the routes of {name} are served"), SOON, || {
                let answer =
                    Connection::open(self.plain, SOON)?.with_host(&format!("{name}.ready")).send("GET", "/", b"")?;
                ensure!(answer.status == 200, "{}", answer.status);
                Ok(())
            });
        }
        let ignored = differences::ignored_headers(SUITE);
        let answers = |(name, case): (&String, &Case)| {
            let answer = |request: &String| {
                let answer = self.ask(&request.replace("NAME", name), name);
                format!("? {}\n{}", request.replace('\n', " | "), self.comparable(&answer, name, &ignored))
            };
            (name.clone(), case.requests.iter().map(answer).collect())
        };
        cases.iter().map(answers).collect()
    }

    /// The head and body of the response.
    fn ask(self, request: &str, name: &str) -> String {
        let (head, body) = request.split_once("\n\n").unwrap_or((request, ""));
        let mut lines = head.lines();
        let words: Vec<_> = lines.next().unwrap().split(' ').collect();
        let [method, target, ways @ ..] = &words[..] else { panic!("{request:?} has no method and target") };
        let (scheme, address) = if ways.contains(&"tls") { ("https", self.tls) } else { ("http", self.plain) };
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--include", "--insecure", "--http1.1", "--noproxy", "*", "--request-target", target]);
        curl.args(["--connect-to", &format!("::{address}"), &format!("{scheme}://{name}.test/")]);
        curl.args(["--interface", if ways.contains(&"trusted") { TRUSTED } else { "127.0.0.1" }]);
        curl.args(if *method == "HEAD" { vec!["--head"] } else { vec!["--request", method] });
        curl.args(["User-Agent:", "Accept:"].into_iter().chain(lines).flat_map(|header| ["--header", header]));
        curl.args((!body.is_empty()).then_some(["--data-raw", body]).into_iter().flatten());
        output(&mut curl).stdout
    }

    /// The status, the headers of the response, and what the instance has got, without what varies between runs.
    fn comparable(self, answer: &str, name: &str, ignored: &[String]) -> String {
        let answer =
            answer.replace(&self.instance.to_string(), "INSTANCE").replace(&format!("{name}.test"), "NAME.test");
        // `Retry-After` counts down from the case's first request.
        let answer =
            (3300..3600).fold(answer, |answer, seconds| answer.replace(&format!("fter: {seconds}\r"), "fter: 3600\r"));
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
        let got = body.strip_prefix(instance::MARK).and_then(|got| got.split_once('\n'));
        let headers = |lines: &str| {
            let headers = lines.lines().filter_map(|line| line.split_once(':'));
            let headers = headers.map(|(name, value)| (name.to_lowercase(), value.trim()));
            let compared = headers.filter(|(name, _)| !FRAMING.contains(&name.as_str()) && !ignored.contains(name));
            // The lines of a list mean the same as one line.
            let mut joined: BTreeMap<String, Vec<&str>> = BTreeMap::new();
            compared.for_each(|(name, value)| joined.entry(name).or_default().extend(value.split(',').map(str::trim)));
            joined.into_iter().map(|(name, values)| format!("{name}: {}", values.join(", "))).collect::<Vec<_>>()
        };
        let mut lines = vec![head.split(' ').nth(1).unwrap_or("no answer").to_owned()];
        // Go adds it to the text of each error.
        let is_of_error = |header: &String| got.is_none() && header == "x-content-type-options: nosniff";
        lines.extend(headers(head).into_iter().filter(|header| !is_of_error(header)));
        if let Some((request_line, got)) = got {
            lines.push(format!("> {request_line}"));
            lines.extend(
                headers(got).iter().filter(|line| !USUAL.contains(&line.as_str())).map(|line| format!("> {line}")),
            );
            let missing = USUAL.iter().filter(|usual| !headers(got).iter().any(|line| line == *usual));
            lines.extend(missing.map(|usual| format!("> not {usual}")));
        }
        lines.iter().map(|line| format!("{line}\n")).collect()
    }
}

/// What the instance gets of most requests. Only their absence is recorded.
const USUAL: [&str; 6] = [
    "host: NAME.test",
    "x-forwarded-for: 127.0.0.1",
    "x-forwarded-host: NAME.test",
    "x-forwarded-port: 80",
    "x-forwarded-proto: http",
    "x-real-ip: 127.0.0.1",
];

/// The same transports as blocks of `ingress`, and as Traefik's dynamic configuration. `ca` has the instance's certificate.
fn transports(ca: &Path) -> (String, Value) {
    let (mut blocks, mut transports) = (String::new(), json!({"insecure": {"insecureSkipVerify": true}}));
    blocks += "servers_transport \"insecure\" { insecure_skip_verify = true }\n";
    for (name, server_name, ca) in
        [("verified", "inner.test", Some(ca)), ("other-name", "other.test", Some(ca)), ("other-ca", "inner.test", None)]
    {
        let ca_file = ca.map(|ca| format!("ca_file = {ca:?}")).unwrap_or_default();
        blocks += &format!("servers_transport {name:?} {{\n server_name = {server_name:?}\n {ca_file}\n}}\n");
        transports[name] = json!({"serverName": server_name});
        if let Some(ca) = ca {
            transports[name]["rootCAs"] = json!([ca]);
        }
    }
    (blocks, json!({"http": {"serversTransports": transports}}))
}

struct Traefik(Child);

impl Traefik {
    fn start(program: &Path, agent: &Agent, proxy: Proxy, configuration: &Value) -> Self {
        let file = agent.dir.join("traefik.yaml");
        fs::write(&file, configuration.to_string()).unwrap();
        let mut command = Command::new(program);
        command.args(["--global.checknewversion=false", "--global.sendanonymoususage=false", "--log.level=ERROR"]);
        command.arg(format!("--providers.nomad.endpoint.address=http://{}", agent.api().address()));
        command.arg(format!("--providers.file.filename={}", file.display()));
        command.arg(format!("--entrypoints.web.address={}", proxy.plain));
        command.arg(format!("--entrypoints.web.forwardedheaders.trustedips={TRUSTED}"));
        command.arg(format!("--entrypoints.websecure.address={}", proxy.tls));
        Self(command.env_clear().stdin(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Traefik {
    fn drop(&mut self) {
        // Fails if it has exited already.
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

#[test]
fn the_ingress_answers_as_traefik_does() {
    let (cluster, cases, ip) = (Cluster::empty(), cases(), address::claim());
    let ingress = Proxy::on(ip, instance::start(ip));
    let ca = cluster.dir().join("instance.pem");
    let tls_instance = instance::start_with_tls(ip, &ca);
    let (blocks, configuration) = transports(&ca);
    let mut agent = cluster.agent("both", ip, Role::Both, "");
    agent.configure(&format!(
        "ingress {{\n trusted_proxies = [\"{TRUSTED}/32\"]\n entrypoint \"web\" {{ address = \"{}\" }}\n \
         entrypoint \"websecure\" {{ address = \"{}\" }}\n{blocks}}}\n",
        ingress.plain, ingress.tls
    ));
    agent.start();
    let mut job = jobs::sleeper("cases");
    job["TaskGroups"][0]["Services"] =
        cases.iter().map(|(name, case)| case.service(name, ingress.instance, tls_instance)).collect();
    agent.api().wait_nodes(1, SOON);
    agent.api().with_timeout(SOON).register(&job).unwrap();
    let of_orch = ingress.answers(&cases);
    if let Some(program) = peer("traefik") {
        let proxy = Proxy::on(address::claim(), ingress.instance);
        let _running = Traefik::start(&program, &agent, proxy, &configuration);
        assert_recorded(ANSWERS, &proxy.answers(&cases));
    }
    differences::assert_only_listed(SUITE, of_orch);
}
