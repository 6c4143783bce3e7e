//! Real programs under each driver.

use std::path::Path;

use orch_tests::engine::Engine;
use orch_tests::lan::shell;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

use super::jobs::Job;
use super::run_cases;
use crate::needs_root::site::{CURL, Site};

const IMAGE: &str = "docker.io/orch/databases:1";
const FILES: [&str; 4] =
    ["/usr/lib/postgresql", "/usr/share/postgresql", "/usr/bin/redis-server", "/usr/bin/redis-cli"];

const DATABASES: &str = "
redis-server --protected-mode no --save '' &
cd /usr/lib/postgresql/*/bin
export PGDATA=$NOMAD_ALLOC_DIR/data/db
./initdb -U postgres --auth=trust --no-sync --locale=C
echo host all all all trust >> $PGDATA/pg_hba.conf
exec ./postgres -h '*' -k ''";

#[test]
fn tasks_of_each_driver_call_and_are_called() {
    let engines = [Engine::start(), Engine::podman()];
    let mut site = Site::start();
    let wasm = format!("plugin \"wasm\" {{\n config {{ module_dirs = [{:?}] }}\n}}\n", site.cluster.dir().join("wasm"));
    build_component(&site.cluster.dir().join("wasm"));
    for engine in &engines {
        engine.image_of(IMAGE, &FILES);
        site.add_client(&(engine.agent_hcl() + &wasm));
    }
    run_cases(&site, &[redis_and_postgresql_answer_by_bare_name, wasm_calls_its_allowed_hosts]);
}

fn redis_and_postgresql_answer_by_bare_name(site: &Site) {
    let jobs = [("docker", "c2"), ("podman", "c3"), ("exec", "c2"), ("raw-exec", "c3")].map(|(id, node)| {
        let image = if id.ends_with("exec") { String::new() } else { format!("image = {IMAGE:?}") };
        let config = format!("config {{\n{image}\ncommand = \"/bin/sh\"\nargs = [\"-ec\", {DATABASES:?}]\n}}");
        let task = format!("driver = {:?}\nuser = \"nobody\"\n{config}", id.replace('-', "_"));
        let job = Job { task, port: "5432", ..Job::caller(id, node) };
        job.submit(site);
        job
    });
    let members = jobs.each_ref().map(|job| job.wait_ready(site).remove(0));
    // Each calls the next, which is on the other node.
    for (caller, Job { name, .. }) in members.iter().zip(jobs.iter().cycle().skip(1)) {
        let exec = ["alloc", "exec", "-i=false", "-t=false", &caller.alloc.id, "/bin/sh", "-c"];
        let run = |script: &str| site.cluster.cli().ok(exec.iter().chain([&script]));
        let client = run(&format!("redis-cli -h {name} client info"));
        assert!(client.contains(&format!(" addr={}:", caller.ip)), "{name}: {client}");
        // PostgreSQL listens before it accepts queries.
        let is_ready = format!("/usr/lib/postgresql/*/bin/pg_isready -h {name}");
        site.cluster.cli().wait_shown(&[&exec[..], &[&is_ready]].concat(), &["accepting connections"]);
        let query = format!("/usr/lib/postgresql/*/bin/psql -h {name} -U postgres -Atc 'select inet_client_addr()'");
        assert_eq!(run(&query).trim(), caller.ip, "{name}");
    }
}

fn wasm_calls_its_allowed_hosts(site: &Site) {
    let module = site.cluster.dir().join("wasm/service.wasm");
    let task =
        format!("driver = \"wasm\"\nconfig {{\nmodule = {module:?}\nport = \"http\"\nallowed_hosts = [\"api:81\"]\n}}");
    Job { task, network: "port \"http\" { to = 8080 }", port: "http", ..Job::caller("wasm", "c2") }.run(site);
    let api = Job::callee("api", "c3").run(site);
    let fetch = |host: &str| api.shell(&format!("{CURL} --max-time 40 http://wasm:8080/fetch/{host}")).unwrap();
    assert_eq!(fetch("api:81"), "200");
    assert!(fetch("api:80").ends_with("015"), "the code of HTTP-request-denied");
}

/// Compiles the HTTP service of the driver's tests.
fn build_component(dir: &Path) {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../drivers/wasm/tests/guests/service");
    let file = dir.join("service.wasm");
    shell(&format!("mkdir {dir:?}; clang --target=wasm32 -O2 -nostdlib -Wl,--no-entry -o {file:?} {source}.c"))
        .unwrap();
    let mut module = std::fs::read(&file).unwrap();
    let mut resolve = Resolve::default();
    let package = resolve.push_str("service.wit", &std::fs::read_to_string(format!("{source}.wit")).unwrap()).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8).unwrap();
    std::fs::write(file, ComponentEncoder::default().module(&module).unwrap().encode().unwrap()).unwrap();
}
