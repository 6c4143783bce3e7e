//! Services: updates under load, and what the proxy, DNS and bridge networks cost.

use std::collections::HashMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::RecordType;
use orch_tests::report::{self, Times, is_selected};
use orch_tests::steady_load::SteadyLoad;
use orch_tests::{Agent, Cluster, http, jobs, processes, wait_for};
use parking_lot::Mutex;
use serde_json::json;

const SOON: Duration = Duration::from_secs(60);
const RATE: u32 = 500;
/// The pause between two requests has to be short beside the time until an instance gets its first.
const RATE_OF_UPDATES: u32 = 5000;
const CLIENTS: u32 = 50;
const DEPLOYMENTS: u32 = 30;
/// Rounds that compare proxies, and the requests of each. Many short ones, because the speed of a machine varies.
const ROUNDS: usize = 21;
const REQUESTS: u32 = 30_000;
const QUESTIONS: u32 = 100_000;

fn main() -> Result<()> {
    // A stall of the load's threads would count as the proxy's.
    orch_host::limits::grow_descriptor_table();
    let mut cluster = Cluster::builder().servers(1).clients(2).start();
    cluster.clients[0].terminate();
    let edge = SocketAddr::from((cluster.clients[0].ip, 8081));
    cluster.clients[0].configure(&format!("ingress {{\n  entrypoint \"web\" {{\n    address = \"{edge}\"\n  }}\n}}\ntelemetry {{\n  prometheus_metrics = true\n}}\n"));
    cluster.clients[0].start();
    cluster.api().wait_nodes(2, SOON);
    let (log, checked) = follow_checks()?;
    cluster.cli().ok(["var", "put", "nomad/jobs/shop", "text=a"]);
    cluster.cli().ok(["var", "put", "nomad/jobs/shop/web", &format!("log={log}")]);
    if is_selected("updates") {
        updates(&mut cluster, edge, &checked)?;
    }
    cluster.cli().ok(["node", "eligibility", "-disable", &cluster.clients[1].node_id(&cluster.api())]);
    run(&cluster, &shop("single", 1))?;
    wait_for("the shop answers", SOON, || http::get(edge, "/", SOON));
    if is_selected("single") {
        single_instance(&cluster, edge)?;
    }
    if is_selected("proxies") {
        proxies(&cluster, edge)?;
    }
    if is_selected("dns") {
        dns(&cluster)?;
    }
    if is_selected("bridge") {
        bridge(&cluster)?;
    }
    Ok(())
}

/// nginx, as people run it: it ends at once when it gets its signal.
fn shop(version: &str, count: u32) -> String {
    format!(
        r#"
job "shop" {{
  group "web" {{
    count = {count}
    network {{
      port "http" {{}}
    }}
    update {{
      min_healthy_time = "0s"
    }}
    service {{
      name = "shop"
      port = "http"
      tags = ["traefik.enable=true", "traefik.http.routers.shop.rule=PathPrefix(`/`)"]
      check {{
        type     = "http"
        path     = "/health"
        interval = "5s"
        timeout  = "2s"
      }}
    }}
    task "nginx" {{
      driver = "raw_exec"
      config {{
        command = "nginx"
        args    = ["-e", "stderr", "-c", "${{NOMAD_TASK_DIR}}/nginx.conf"]
      }}
      template {{
        destination = "local/nginx.conf"
        splay       = "0s"
        data        = <<EOT
daemon off;
worker_processes 1;
pid {{{{ env "NOMAD_TASK_DIR" }}}}/pid;
events {{ worker_connections 1000; }}
http {{
  access_log off;
  log_format instance "{version} {{{{ env "node.unique.id" }}}}";
  keepalive_requests 1000000;
  server {{
    listen {{{{ env "NOMAD_ADDR_http" }}}};
    location / {{ return 200 "{version} {{{{ env "node.unique.id" }}}} {{{{ with nomadVar "nomad/jobs/shop" }}}}{{{{ .text }}}}{{{{ end }}}}"; }}
    location /health {{
      access_log syslog:server={{{{ with nomadVar "nomad/jobs/shop/web" }}}}{{{{ .log }}}}{{{{ end }}}} instance;
      return 200;
    }}
  }}
}}
EOT
      }}
      resources {{
        cpu    = 50
        memory = 32
      }}
    }}
  }}
}}
"#
    )
}

fn updates(cluster: &mut Cluster, edge: SocketAddr, checked: &Firsts) -> Result<()> {
    run(cluster, &shop("0", 2))?;
    wait_for("the shop answers", SOON, || http::get(edge, "/", SOON));
    let passing = follow_passing(cluster)?;
    let load = SteadyLoad::start(edge, "/", RATE_OF_UPDATES, CLIENTS);
    thread::sleep(Duration::from_secs(2));
    let result = |what: &str| report::figure(what, &load.period().to_string(), "0 failed");
    result(&format!("{RATE_OF_UPDATES} requests/s without changes"));
    for version in 1..=DEPLOYMENTS {
        run(cluster, &shop(&version.to_string(), 2))?;
    }
    result(&format!("the same during {DEPLOYMENTS} deployments"));
    let [near, far] = [0, 1].map(|client| cluster.clients[client].node_id(&cluster.api()));
    // The proxy learns of its own node's instances directly, and of the others through the server.
    for (what, node) in [("local instance", &near), ("remote instance", &far)] {
        let mut to_event = Vec::new();
        let mut to_request = Vec::new();
        for instance in (1..=DEPLOYMENTS).map(|version| format!("{version} {node}")) {
            let passed = checked.of(&instance).context("no check")?;
            to_event.push(passing.of(&instance).context("no event")?.saturating_duration_since(passed));
            to_request.push(load.first(&format!("{instance} a"))?.saturating_duration_since(passed));
        }
        for (end, times, target) in [("event", to_event, "–"), ("first request", to_request, "≤ 50 ms")] {
            let what = format!("{what} passes → its {end}");
            report::figure(&what, &Times::new(times).median_and_longest(), target);
        }
    }
    cluster.cli().ok(["var", "put", "-force", "nomad/jobs/shop", "text=b"]);
    wait_for("the new text is served", SOON, || load.first(&format!("{DEPLOYMENTS} {near} b")));
    thread::sleep(Duration::from_secs(3));
    result("while a changed template restarts all tasks");
    cluster.cli().ok(["node", "drain", "-enable", "-yes", &far]);
    cluster.cli().ok(["node", "eligibility", "-enable", &far]);
    result("while a node is drained");
    cluster.clients[0].kill();
    thread::sleep(Duration::from_secs(1));
    cluster.clients[0].start();
    thread::sleep(Duration::from_secs(3));
    result("while the agent with the proxy restarts");
    load.finish();
    Ok(())
}

/// Replaces the only instance on its own node, where the new one has to wait until the old one has stopped.
fn single_instance(cluster: &Cluster, edge: SocketAddr) -> Result<()> {
    let load = SteadyLoad::start(edge, "/", RATE, CLIENTS);
    for version in DEPLOYMENTS + 1..=DEPLOYMENTS + 3 {
        run(cluster, &shop(&version.to_string(), 1))?;
        // Requests that have queued up behind the waiting ones would otherwise wait for the next deployment, too.
        thread::sleep(Duration::from_secs(1));
    }
    report::figure("during 3 deployments of a single instance", &load.period().to_string(), "0 failed");
    load.finish();
    Ok(())
}

fn run(cluster: &Cluster, hcl: &str) -> Result<()> {
    let path = cluster.write_job(hcl);
    let output = cluster.cli().run(["job".as_ref(), "run".as_ref(), path.as_os_str()]);
    ensure!(output.status == Some(0), "{output:?}");
    Ok(())
}

/// When something first happened to each instance, which is named by the job's version and the node's ID.
#[derive(Debug, Default, Clone)]
struct Firsts(Arc<Mutex<HashMap<String, Instant>>>);

impl Firsts {
    fn note(&self, instance: String) {
        self.0.lock().entry(instance).or_insert_with(Instant::now);
    }

    fn of(&self, instance: &str) -> Option<Instant> {
        self.0.lock().get(instance).copied()
    }
}

/// Receives the log of the checks that nginx answers. Returns where it is to be sent.
fn follow_checks() -> Result<(SocketAddr, Firsts)> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let found = Firsts::default();
    let result = (socket.local_addr()?, found.clone());
    thread::spawn(move || {
        let mut line = [0; 512];
        while let Ok(length) = socket.recv(&mut line) {
            if let Some((_, instance)) = String::from_utf8_lossy(&line[..length]).rsplit_once(": ") {
                found.note(instance.to_owned());
            }
        }
    });
    Ok(result)
}

/// Receives the events by which the servers tell that an instance is ready.
fn follow_passing(cluster: &Cluster) -> Result<Firsts> {
    let address = cluster.api().address();
    let mut stream = TcpStream::connect(address)?;
    write!(stream, "GET /v1/event/stream?topic=Service HTTP/1.1\r\nHost: {address}\r\n\r\n")?;
    let found = Firsts::default();
    let seen = found.clone();
    thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok).filter(|line| line.starts_with('{')) {
            let Ok(line) = serde_json::from_str::<serde_json::Value>(&line) else { continue };
            for event in line["Events"].as_array().into_iter().flatten() {
                let service = &event["Payload"]["Service"];
                if service["Status"] == "passing" {
                    let version = service["JobVersion"].as_u64().unwrap_or(0);
                    seen.note(format!("{version} {}", service["NodeID"].as_str().unwrap_or_default()));
                }
            }
        }
    });
    Ok(found)
}

fn cpu_time(pid: i32) -> Result<Duration> {
    processes::cpu_time(pid).with_context(|| format!("process {pid} has ended"))
}

/// CPU time for each request that `pid` passes on.
fn cost(pid: i32, address: SocketAddr) -> Result<Duration> {
    let before = cpu_time(pid)?;
    let url = format!("http://{address}/");
    let requests = REQUESTS.to_string();
    let output =
        Command::new("ab").args(["-k", "-q", "-c", "64", "-n", &requests, &url]).output().context("running ab")?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success() && text.contains("Failed requests:        0"), "{text}");
    Ok((cpu_time(pid)? - before) / REQUESTS)
}

fn proxies(cluster: &Cluster, edge: SocketAddr) -> Result<()> {
    let mut proxy = processes::of_directory(&cluster.clients[0].dir).into_iter();
    let proxy = proxy.find(|process| process.command.contains("__ingress")).context("the proxy does not run")?;
    let shop = cluster.api().get("/v1/service/shop")?;
    let instance = format!("{}:{}", shop[0]["Address"].as_str().unwrap_or_default(), shop[0]["Port"]);
    let other = SocketAddr::from((cluster.clients[0].ip, 8082));
    let config = cluster.dir().join("nginx.conf");
    fs::write(
        &config,
        format!(
            "daemon off; worker_processes 1; pid {}/nginx.pid; events {{ worker_connections 1000; }}\n\
             http {{ access_log off; keepalive_requests 1000000; upstream shop {{ server {instance}; keepalive 64; keepalive_requests 1000000; }}\n\
             server {{ listen {other}; location / {{ proxy_pass http://shop; proxy_http_version 1.1; proxy_set_header Connection \"\";\n\
             proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr; }} }} }}\n",
            cluster.dir().display()
        ),
    )?;
    let mut nginx = Command::new("nginx").args(["-e", "stderr", "-c"]).arg(&config).stdin(Stdio::null()).spawn()?;
    wait_for("nginx answers", SOON, || http::get(other, "/", SOON));
    let master = i32::try_from(nginx.id())?;
    let worker = fs::read_to_string(format!("/proc/{master}/task/{master}/children"))?.trim().parse()?;
    let mut own = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..ROUNDS {
        own.push(cost(proxy.pid, edge)?);
        theirs.push(cost(worker, other)?);
    }
    // By SIGTERM: a master that is killed leaves its worker behind.
    Command::new("kill").arg(nginx.id().to_string()).status()?;
    nginx.wait()?;
    let mut ratios: Vec<_> = own.iter().zip(&theirs).map(|(own, theirs)| own.div_duration_f64(*theirs)).collect();
    ratios.sort_by(f64::total_cmp);
    let [low, median, high] = [1, 2, 3].map(|quartile| ratios[ROUNDS * quartile / 4]);
    let own = Times::new(own).median();
    let theirs = Times::new(theirs).median();
    let measured = format!("{own:.1?}, {median:.2} × nginx, quartiles {low:.2} and {high:.2}");
    report::figure("CPU time of the proxy for a request", &measured, "≤ 1.3 × nginx");
    report::floor("CPU time of nginx for a request", &format!("{theirs:.1?}"));
    let memory = processes::private_kib(proxy.pid).context("the proxy has ended")?;
    report::figure(
        "private memory of the proxy after that",
        &format!("{:.1} MiB", f64::from(u32::try_from(memory)?) / 1024.0),
        "–",
    );
    Ok(())
}

fn dns(cluster: &Cluster) -> Result<()> {
    let listener = TcpListener::bind("0.0.0.0:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || listener.incoming().for_each(drop));
    let mut job = jobs::sleepers("ten", 10);
    let service = json!({ "Name": "ten", "Address": "127.0.0.1${NOMAD_ALLOC_INDEX}", "PortLabel": port.to_string() });
    job["TaskGroups"][0]["Services"] = json!([service]);
    cluster.api().register(&job)?;
    for (service, instances, kind) in
        [("shop", 1, RecordType::A), ("ten", 10, RecordType::A), ("ten", 10, RecordType::SRV)]
    {
        let name = format!("{service}.service.consul.").parse()?;
        let question = Message::query().add_query(Query::query(name, kind)).to_vec()?;
        let each = cost_of_answer(&cluster.clients[1], &question, instances)?;
        report::figure(&format!("CPU time for a DNS answer, {instances} × {kind}"), &format!("{each:.1?}"), "≤ 15 µs");
    }
    Ok(())
}

fn cost_of_answer(agent: &Agent, question: &[u8], records: u8) -> Result<Duration> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect((agent.ip, 8600))?;
    socket.set_read_timeout(Some(Duration::from_secs(2)))?;
    let mut answer = [0; 512];
    wait_for("DNS answers", SOON, || {
        socket.send(question)?;
        socket.recv(&mut answer)?;
        ensure!(answer[7] == records, "{} records", answer[7]);
        Ok(())
    });
    let before = cpu_time(agent.pid())?;
    // Some questions are always under way, as from many clients.
    const UNDER_WAY: u32 = 32;
    for number in 0..QUESTIONS {
        socket.send(question)?;
        if number >= UNDER_WAY {
            socket.recv(&mut answer)?;
        }
    }
    Ok((cpu_time(agent.pid())? - before) / QUESTIONS)
}

fn bridge(cluster: &Cluster) -> Result<()> {
    const COUNT: usize = 10;
    let job = |number: usize| {
        format!(
            r#"
job "bridged{number}" {{
  group "g" {{
    constraint {{
      attribute = "${{node.unique.name}}"
      value     = "c1"
    }}
    network {{
      mode = "bridge"
      port "http" {{}}
    }}
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "sleep"
        args    = ["1000"]
      }}
      resources {{
        cpu    = 10
        memory = 10
      }}
    }}
  }}
}}
"#
        )
    };
    let agent = &cluster.clients[0];
    let elapsed = || {
        let text = agent.api().get_text("/v1/metrics?format=prometheus")?;
        let value = |end: &str| {
            let name = format!("nomad_client_task_hook_network_elapsed_{end}");
            let lines = text.lines().filter(|line| line.starts_with(&name));
            lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>()
        };
        Ok::<_, anyhow::Error>((value("sum"), value("count")))
    };
    let before = elapsed()?;
    for number in 0..COUNT {
        cluster.run_job(&job(number));
        cluster.api().wait_running(&format!("bridged{number}"), 1, SOON);
    }
    let after = elapsed()?;
    ensure!(after.1 > before.1, "the agent has no such metric");
    let mean = Duration::from_secs_f64((after.0 - before.0) / (after.1 - before.1));
    report::figure(&format!("set-up of a bridge network, mean of {COUNT}"), &report::ms(mean), "≤ 10 ms");
    for number in 0..COUNT {
        cluster.cli().ok(["job", "stop", "-purge", &format!("bridged{number}")]);
    }
    Ok(())
}
