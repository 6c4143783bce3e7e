//! Runs every file in `examples/`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use orch_tests::api::list;
use orch_tests::{Cluster, address, http, processes, wait_for};

use super::SOON;

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("examples")
}

fn files(directory: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let files = entries.filter(|entry| entry.file_type().unwrap().is_file());
    files.map(|entry| entry.file_name().into_string().unwrap()).collect()
}

#[test]
fn every_example_file_is_tested() {
    let known = [
        "README.md",
        "autoscaled.hcl",
        "batch.hcl",
        "broken.hcl",
        "clock.hcl",
        "container.hcl",
        "export.hcl",
        "java.hcl",
        "mesh.hcl",
        "migration.hcl",
        "mixed.hcl",
        "multiregion.hcl",
        "nightly.hcl",
        "pipeline.hcl",
        "podman.hcl",
        "postgres.hcl",
        "qemu.hcl",
        "redis.hcl",
        "rolling.hcl",
        "secret.hcl",
        "settings.hcl",
        "shop.hcl",
        "sized.hcl",
        "system.hcl",
        "variables.hcl",
        "variables.vars.hcl",
        "wasm.hcl",
        "web.hcl",
        "worker.hcl",
    ];
    assert_eq!(files(&directory()), known.map(str::to_owned).into());
    assert_eq!(
        files(&directory().join("agent")),
        ["backup.hcl", "client.hcl", "dev.json", "ingress.hcl", "server.hcl", "telemetry.hcl"]
            .map(str::to_owned)
            .into()
    );
    assert_eq!(files(&directory().join("compose")), ["compose.yaml", "visits.nomad.hcl"].map(str::to_owned).into());
    // `toolchains` runs them.
    let function = ["Cargo.toml", "app.js", "app.py", "job.hcl"];
    assert_eq!(files(&directory().join("function")), function.map(str::to_owned).into());
    assert_eq!(files(&directory().join("kube")), ["visits.yaml".to_owned()].into());
    let pack = ["metadata.hcl", "outputs.tpl", "prod.hcl", "variables.hcl"];
    assert_eq!(files(&directory().join("pack")), pack.map(str::to_owned).into());
    let pool = ["job.hcl", "local-nodes.sh", "server.hcl", "workers.hcl"];
    assert_eq!(files(&directory().join("pool")), pool.map(str::to_owned).into());
    assert_eq!(files(&directory().join("volumes")), ["dumps.hcl", "pgdata.hcl"].map(str::to_owned).into());
}

// `mixed.hcl` and `podman.hcl` run in `needs_docker`, `java.hcl`, `mesh.hcl` and `qemu.hcl` in `needs_root`,
// `shop.hcl` in `ingress`, `autoscaled.hcl` in `autoscaling`, `broken.hcl` and
// `clock.hcl` in `ui`, `migration.hcl` and `pipeline.hcl` in `dependencies`, and those with commands in `README.md` in `manual`.
#[test]
fn every_example_job_runs() {
    let cluster = Cluster::empty();
    let dev = cluster.dev();
    let api = dev.api();
    let cli = dev.cli();
    let path = |name: &str| directory().join(name).to_string_lossy().into_owned();

    cli.ok(["var", "put", "nomad/jobs/secret", "password=hunter2"]);
    for name in ["web.hcl", "batch.hcl", "redis.hcl", "rolling.hcl", "secret.hcl", "variables.hcl"] {
        cli.ok(["job", "validate", &path(name)]);
        cli.ok(["job", "run", "-detach", &path(name)]);
    }
    let variables = format!("-var-file={}", path("variables.vars.hcl"));
    let plan = cli.run(["job", "plan", &variables, &path("variables.hcl")]);
    assert_eq!(plan.status, Some(1), "{plan:?}");
    assert!(plan.stdout.contains("greet-prod"), "{}", plan.stdout);

    let web = [api.wait_running("web", 2, SOON), api.wait_running("rolling", 3, SOON)].concat();
    for alloc in web {
        let port = api.port(&alloc.id, "http").unwrap();
        wait_for("the web server responds", SOON, || http::get(port, "/", SOON));
    }
    let secret = api.wait_running("secret", 1, SOON);
    wait_for("the task has its password", SOON, || {
        let output = api.stdout(&secret[0].id, "app")?;
        ensure!(output == "the password has 7 characters\n", "{output:?}");
        Ok(())
    });
    let redis = api.wait_running("redis", 1, SOON);
    let port = api.port(&redis[0].id, "redis").unwrap();
    wait_for("Redis responds", SOON, || ping_redis(port));
    let greet = api.get("/v1/job/greet").unwrap();
    assert_eq!(greet["Name"], "greet-dev");
    let greeters = greet["TaskGroups"].as_array().unwrap().len();
    assert_eq!(greeters, 2, "there must be one group for each greeting: {greet}");
    wait_for("all greeting tasks have started", SOON, || {
        let allocs = api.allocs("greet")?;
        let have_started = allocs.iter().all(|alloc| ["running", "complete"].contains(&alloc.client.as_str()));
        ensure!(allocs.len() == greeters && have_started, "{}", list(&allocs));
        Ok(())
    });
    let batch = wait_for("the batch job is complete", SOON, || {
        let allocs = api.allocs("count")?;
        let complete = allocs.iter().find(|alloc| alloc.client == "complete").cloned();
        complete.with_context(|| list(&allocs))
    });
    let counted = api.stdout(&batch.id, "count").unwrap();
    let expected: String = (1..=10).map(|n| format!("{} counts {n}\n", batch.id)).collect();
    assert_eq!(counted, expected);
    wait_for("the batch job is dead", SOON, || {
        let job = api.get("/v1/job/count")?;
        ensure!(job["Status"] == "dead", "{}", job["Status"]);
        Ok(())
    });
}

fn ping_redis(port: std::net::SocketAddr) -> anyhow::Result<()> {
    use std::io::{Read as _, Write as _};
    let mut stream = std::net::TcpStream::connect(port)?;
    stream.write_all(b"PING\r\n")?;
    let mut response = [0; 7];
    stream.read_exact(&mut response)?;
    ensure!(&response == b"+PONG\r\n", "{response:?}");
    Ok(())
}

#[test]
fn every_example_agent_starts() {
    let cluster = Cluster::empty();
    for name in ["server.hcl", "client.hcl", "dev.json"] {
        let ip = address::claim();
        let data = cluster.dir().join(name);
        // The flags override the addresses and directories in the example.
        let mut command = std::process::Command::new(orch_tests::cli::binary());
        command.arg("agent").arg(format!("-config={}", directory().join("agent").join(name).display()));
        command.arg(format!("-bind={ip}")).arg(format!("-data-dir={}", data.display()));
        let log = fs::File::create(cluster.dir().join("log")).unwrap();
        let mut agent = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        wait_for(&format!("the agent with {name} responds"), SOON, || {
            let log = || fs::read_to_string(cluster.dir().join("log")).unwrap_or_default();
            orch_tests::Api::new(ip).get("/v1/metrics").with_context(log)
        });
        processes::signal(i32::try_from(agent.id()).unwrap(), nix::sys::signal::Signal::SIGTERM);
        let status = agent.wait().unwrap();
        assert!(status.success(), "{name}: {status}");
    }
}

#[test]
fn the_systemd_unit_does_not_stop_tasks() {
    let unit = fs::read_to_string(directory().with_file_name("packaging").join("orch.service")).unwrap();
    for line in ["Type=notify", "KillMode=process", "Delegate=yes"] {
        assert!(unit.lines().any(|text| text == line), "{line} is missing");
    }
}
