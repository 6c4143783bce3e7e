//! The ingress beside Traefik. Both read the same services from one agent, and pass requests on to the same instance.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::ensure;
use orch_tests::http::Connection;
use orch_tests::{Agent, Cluster, Role, address, jobs, wait_for};
use serde::Deserialize;
use serde_json::{Value, json};

use super::proxy_client::{Request, TRUSTED, exchange_datagrams};
use super::{Answers, assert_recorded, differences, instance, peer, read_toml};
use crate::SOON;

const SUITE: &str = "traefik";
const ANSWERS: &str = "traefik/answers.txt";

/// Headers that describe one connection or one body.
const FRAMING: [&str; 5] = ["connection", "content-length", "content-type", "date", "transfer-encoding"];
const DEFAULT_RULE: &str = "Host(`{{ normalize .Name }}.default`)";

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
    protocol: Protocol,
    rule: Option<String>,
    middlewares: Vec<String>,
    tags: Vec<String>,
    transport: Option<String>,
    is_instance_plain: bool,
    only_tags: Vec<String>,
    requests: Vec<String>,
}

#[derive(Deserialize, Default, Clone, Copy, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Protocol {
    #[default]
    Http,
    Tcp,
    Udp,
}

/// The servers behind both proxies.
#[derive(Clone, Copy)]
struct Instances {
    plain: SocketAddr,
    tls: SocketAddr,
    udp: SocketAddr,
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
            let middlewares = vec![before.clone(), after.clone()];
            let requests = pairs.requests.clone();
            cases.insert(format!("{first}-then-{second}"), Case { middlewares, requests, ..Case::default() });
        }
    }
    cases
}

impl Case {
    fn service_tags(&self, name: &str, instances: Instances) -> Vec<String> {
        let complete = |tag: &String| {
            let is_http = ["routers.", "services.", "middlewares."].iter().any(|start| tag.starts_with(start));
            let tag = tag.replace("NAME", name).replace("INSTANCE", &instances.plain.to_string());
            let ports = [("TLS_PORT", instances.tls), ("UDP_PORT", instances.udp), ("PORT", instances.plain)];
            let tag = ports.iter().fold(tag, |tag, (word, address)| tag.replace(word, &address.port().to_string()));
            format!("traefik.{}{tag}", if is_http { "http." } else { "" })
        };
        let tags = if self.only_tags.is_empty() { self.all_tags() } else { self.only_tags.clone() };
        tags.iter().map(complete).collect()
    }

    fn all_tags(&self) -> Vec<String> {
        let mut tags = vec![
            "routers.NAME-ready.rule=Host(`NAME.ready`)".to_owned(),
            "routers.NAME-ready.service=NAME-ready".to_owned(),
            "services.NAME-ready.loadbalancer.server.port=PORT".to_owned(),
        ];
        let (protocol, matcher, port) = match self.protocol {
            Protocol::Http if self.transport.is_some() && !self.is_instance_plain => ("http", "Host", "TLS_PORT"),
            Protocol::Http => ("http", "Host", "PORT"),
            Protocol::Tcp => ("tcp", "HostSNI", "PORT"),
            Protocol::Udp => ("udp", "", "UDP_PORT"),
        };
        let mut router = vec!["service=NAME".to_owned()];
        let mut balancer = vec![format!("server.port={port}")];
        let rule = self.rule.as_deref().unwrap_or("HOST").replace("HOST", &format!("{matcher}(`NAME.test`)"));
        router.extend((self.protocol != Protocol::Udp).then(|| format!("rule={rule}")));
        router.extend((self.protocol != Protocol::Http).then(|| "entrypoints=NAME".to_owned()));
        for (position, options) in self.middlewares.iter().enumerate() {
            tags.extend(options.lines().map(|option| format!("{protocol}.middlewares.NAME-{position}.{option}")));
        }
        let used: Vec<_> = (0..self.middlewares.len()).map(|position| format!("NAME-{position}")).collect();
        router.extend((!used.is_empty()).then(|| format!("middlewares={}", used.join(","))));
        if let Some(transport) = &self.transport {
            balancer.push("server.scheme=https".to_owned());
            balancer.extend((!transport.is_empty()).then(|| format!("serverstransport={transport}")));
        }
        tags.extend(router.iter().map(|option| format!("{protocol}.routers.NAME.{option}")));
        tags.extend(balancer.iter().map(|option| format!("{protocol}.services.NAME.loadbalancer.{option}")));
        // Of two tags with the same key, the later counts.
        tags.extend(self.tags.iter().cloned());
        tags
    }
}

/// One for each case, except that pairs with the same first middleware share one: each service costs the agent time.
fn services(cases: &BTreeMap<String, Case>, instances: Instances) -> Value {
    let mut tags: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, case) in cases {
        let service = name.split_once("-then-").map_or_else(|| name.clone(), |(first, _)| format!("pairs-{first}"));
        tags.entry(service).or_default().extend(case.service_tags(name, instances));
    }
    let address = instances.plain.ip();
    tags.iter()
        .map(|(name, tags)| json!({"Name": name, "Provider": "nomad", "Address": address, "Tags": tags}))
        .collect()
}

struct EntryPoint {
    port: u16,
    is_tls: bool,
    is_udp: bool,
}

impl EntryPoint {
    fn address(&self, ip: Ipv4Addr) -> String {
        format!("{ip}:{}{}", self.port, if self.is_udp { "/udp" } else { "" })
    }
}

/// By name. Each case for TCP or UDP has its own, because its router may take all that arrives there.
fn entry_points(cases: &BTreeMap<String, Case>) -> BTreeMap<&str, EntryPoint> {
    let streams = cases.iter().filter(|(_, case)| case.protocol != Protocol::Http);
    let own = streams.zip(9000..).map(|((name, case), port)| {
        let is_udp = case.protocol == Protocol::Udp;
        let is_tls = !is_udp && case.requests.iter().any(|request| Request::parse(request).is_tls());
        (name.as_str(), EntryPoint { port, is_tls, is_udp })
    });
    let shared = [("web", 8081, false), ("websecure", 8443, true)];
    own.chain(shared.map(|(name, port, is_tls)| (name, EntryPoint { port, is_tls, is_udp: false }))).collect()
}

/// One of the two proxies.
#[derive(Clone, Copy)]
struct Proxy<'a> {
    ip: Ipv4Addr,
    entry_points: &'a BTreeMap<&'a str, EntryPoint>,
    instance: SocketAddr,
}

impl Proxy<'_> {
    fn address(self, entry_point: &str) -> SocketAddr {
        (self.ip, self.entry_points[entry_point].port).into()
    }

    fn answers(self, cases: &BTreeMap<String, Case>) -> Answers {
        // The cases with `only_tags` are registered together with these.
        for name in cases.iter().filter(|(_, case)| case.only_tags.is_empty()).map(|(name, _)| name) {
            wait_for(&format!("the routes of {name} are served"), SOON, || {
                let connection = Connection::open(self.address("web"), SOON)?;
                let answer = connection.with_host(&format!("{name}.ready")).send("GET", "/", b"")?;
                ensure!(answer.status == 200, "{}", answer.status);
                Ok(())
            });
        }
        let ignored = differences::ignored_headers(SUITE);
        let answers = |(name, case): (&String, &Case)| {
            let answers = match case.protocol {
                Protocol::Http | Protocol::Tcp => self.ask(name, case, &ignored),
                Protocol::Udp => self.send_datagrams(name, case),
            };
            let questions = case.requests.iter().map(|request| request.replace('\n', " | "));
            let answers = questions.zip(answers).map(|(question, answer)| format!("? {question}\n{answer}"));
            (name.clone(), answers.collect())
        };
        cases.iter().map(answers).collect()
    }

    fn send_datagrams(self, name: &str, case: &Case) -> Vec<String> {
        let replies = exchange_datagrams(self.address(name), &case.requests);
        replies.unwrap_or_else(|error| panic!("{name}: {error}")).iter().map(|reply| format!("{reply}\n")).collect()
    }

    fn ask(self, name: &str, case: &Case, ignored: &[String]) -> Vec<String> {
        // Each proxy has its own value for a sticky cookie.
        let mut cookie: Option<String> = None;
        let answer = |request: &String| {
            let request = request.replace("NAME", name).replace("COOKIE", cookie.as_deref().unwrap_or_default());
            let request = Request::parse(&request);
            let shared = if request.is_tls() { "websecure" } else { "web" };
            let entry_point = if case.protocol == Protocol::Http { shared } else { name };
            let answer = request.send(self.address(entry_point), &format!("{name}.test"));
            cookie = cookie.take().or_else(|| cookie_value(&answer));
            let answer = cookie.iter().fold(answer, |answer, value| answer.replace(value, "COOKIE"));
            self.comparable(&answer, name, ignored)
        };
        case.requests.iter().map(answer).collect()
    }

    /// The status, the headers of the response, and what the instance has got, without what varies between runs.
    fn comparable(self, answer: &str, name: &str, ignored: &[String]) -> String {
        let answer =
            answer.replace(&self.instance.to_string(), "INSTANCE").replace(&format!("{name}.test"), "NAME.test");
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
        let got = body.strip_prefix(instance::MARK).and_then(|got| got.split_once('\n'));
        let headers = |lines: &str| {
            let headers = lines.lines().filter_map(|line| line.split_once(':'));
            let headers = headers.map(|(name, value)| (name.to_lowercase(), value.trim()));
            let compared = headers.filter(|(name, _)| !FRAMING.contains(&name.as_str()) && !ignored.contains(name));
            // The lines of a list mean the same as one line.
            let mut joined: BTreeMap<String, Vec<&str>> = BTreeMap::new();
            compared.for_each(|(name, value)| joined.entry(name).or_default().extend(value.split(',').map(str::trim)));
            joined.into_iter().map(|(name, values)| comparable_header(&name, &values.join(", "))).collect::<Vec<_>>()
        };
        let mut lines = vec![head.split(' ').nth(1).unwrap_or("no answer").to_owned()];
        // Go adds it to the text of each error.
        let is_of_error = |header: &String| got.is_none() && header == "x-content-type-options: nosniff";
        lines.extend(headers(head).into_iter().filter(|header| !is_of_error(header)));
        if let Some((request_line, got)) = got {
            let got = headers(got);
            lines.push(format!("> {request_line}"));
            lines.extend(got.iter().filter(|line| !USUAL.contains(&line.as_str())).map(|line| format!("> {line}")));
            let missing = USUAL.iter().filter(|usual| !got.iter().any(|line| line == *usual));
            lines.extend(missing.map(|usual| format!("> not {usual}")));
        }
        lines.iter().map(|line| format!("{line}\n")).collect()
    }
}

fn cookie_value(answer: &str) -> Option<String> {
    let cookie = answer.lines().find(|line| line.to_lowercase().starts_with("set-cookie:"))?;
    Some(cookie.split(['=', ';']).nth(1)?.to_owned())
}

fn comparable_header(name: &str, value: &str) -> String {
    match (name, value.split_once("; ")) {
        // It counts down from the case's first request.
        ("retry-after", _) if value.parse().is_ok_and(|seconds: u32| (3300..3600).contains(&seconds)) => {
            "retry-after: 3600".to_owned()
        }
        // Order and case of attributes mean nothing.
        ("set-cookie", Some((cookie, attributes))) => {
            let mut attributes: Vec<_> = attributes.split("; ").map(str::to_lowercase).collect();
            attributes.sort_unstable();
            format!("{name}: {cookie}; {}", attributes.join("; "))
        }
        _ => format!("{name}: {value}"),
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
    let mut blocks = String::new();
    let mut transports = json!({"insecure": {"insecureSkipVerify": true}});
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
    fn start(program: &Path, agent: &Agent, proxy: Proxy<'_>, configuration: &Value) -> Self {
        let file = agent.dir.join("traefik.yaml");
        fs::write(&file, configuration.to_string()).unwrap();
        let mut command = Command::new(program);
        command.args(["--global.checknewversion=false", "--global.sendanonymoususage=false", "--log.level=ERROR"]);
        command.arg(format!("--providers.nomad.endpoint.address=http://{}", agent.api().address()));
        command.arg(format!("--providers.file.filename={}", file.display()));
        command.arg(format!("--providers.nomad.defaultrule={DEFAULT_RULE}"));
        for (name, entry_point) in proxy.entry_points {
            command.arg(format!("--entrypoints.{name}.address={}", entry_point.address(proxy.ip)));
        }
        command.arg(format!("--entrypoints.web.forwardedheaders.trustedips={TRUSTED}"));
        command.arg(format!("--entrypoints.web.proxyprotocol.trustedips={TRUSTED}"));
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
    let cluster = Cluster::empty();
    let cases = cases();
    let ip = address::claim();
    let entry_points = entry_points(&cases);
    let ca = cluster.dir().join("instance.pem");
    let plain = instance::start(ip);
    let tls = instance::start_with_tls(ip, &ca);
    let udp = instance::start_for_datagrams(ip);
    let ingress = Proxy { ip, entry_points: &entry_points, instance: plain };
    let (mut blocks, configuration) = transports(&ca);
    for (name, entry_point) in &entry_points {
        let address = entry_point.address(ip);
        let is_tls = entry_point.is_tls;
        blocks += &format!("entrypoint {name:?} {{\n address = {address:?}\n tls = {is_tls}\n}}\n");
    }
    let mut agent = cluster.agent("both", ip, Role::Both, "");
    agent.configure(&format!(
        "ingress {{\n trusted_proxies = [\"{TRUSTED}/32\"]\n default_rule = {DEFAULT_RULE:?}\n{blocks}}}\n"
    ));
    agent.start();
    let mut job = jobs::sleeper("cases");
    job["TaskGroups"][0]["Services"] = services(&cases, Instances { plain, tls, udp });
    agent.api().wait_nodes(1, SOON);
    agent.api().with_timeout(SOON).register(&job).unwrap();
    let of_orch = ingress.answers(&cases);
    if let Some(program) = peer("traefik") {
        let proxy = Proxy { ip: address::claim(), ..ingress };
        let _running = Traefik::start(&program, &agent, proxy, &configuration);
        assert_recorded(ANSWERS, &proxy.answers(&cases));
    }
    differences::assert_only_listed(SUITE, of_orch);
}
