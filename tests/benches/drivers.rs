//! Cost of a task by driver: start time, compared with that of the kernel and the Docker engine alone, and memory
//! besides its program.
//!
//! This process uses the drivers as an agent does. Each round starts one task with every driver, so that all run under
//! the same conditions. Needs root and Docker.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{CreateContainerOptions, RemoveContainerOptions, StartContainerOptions};
use bollard::{API_DEFAULT_VERSION, Docker};
use orch_driver::{Driver, LogSpec, TaskDirs, TaskHandle, TaskId, TaskLimits, TaskSpec};
use orch_driver_docker::{DockerDriver, NodeIdentity};
use orch_driver_exec::Exec;
use orch_driver_raw_exec::RawExec;
use orch_driver_wasm::{WasmDriver, WasmPaths};
use orch_host::limits::OriginalLimits;
use orch_model::{AllocId, MebiBytes, Mhz};
use orch_supervisor::{Handle, Lifetime, Options};
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::processes;
use orch_tests::report::{self, Times, ms};
use serde_json::{Value, json};
use uuid::Uuid;

const ROUNDS: usize = 30;
/// A WebAssembly program that sleeps.
const SLEEPING_MODULE: &str = r#"(module
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (i32.store (i32.const 16) (i32.const 1))
    (i64.store (i32.const 24) (i64.const 1000000000000))
    (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128)))))"#;

fn main() -> Result<()> {
    let limits = OriginalLimits::capture();
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(measure(limits))
}

async fn measure(limits: OriginalLimits) -> Result<()> {
    let engine = Engine::start();
    let root = tempfile::tempdir()?;
    let exe = orch_tests::cli::binary();
    let options = Options {
        socket: root.path().join("supervisor.sock"),
        exe: exe.clone(),
        args: vec!["supervisor".into()],
        node_mark: Uuid::new_v4().simple().to_string(),
        cgroup_parent: "orch-bench".to_owned(),
        lifetime: Lifetime::StopsWithAgent { grace: Duration::from_secs(3), remove_dir: None },
        limits,
    };
    let (supervisor, service) = Handle::connect(options).await?;
    let service = tokio::spawn(service.run());
    let identity = NodeIdentity { node_id: Uuid::new_v4().to_string(), node_name: "bench".to_owned(), dirs: None };
    let docker = orch_driver_docker::Config { endpoint: engine.endpoint(), ..orch_driver_docker::Config::default() };
    let raw_exec = orch_driver_raw_exec::Config { enabled: true, ..orch_driver_raw_exec::Config::default() };
    let wasm = orch_driver_wasm::Config::default();
    let paths = WasmPaths { exe, dir: root.path().join("wasm") };
    let sleep = json!({"command": "/bin/sleep", "args": ["1000"]});
    let container = json!({"image": IMAGE, "command": "sleep", "args": ["1000"], "network_mode": "host"});
    let drivers: [(Box<dyn Driver>, Value); 4] = [
        (Box::new(RawExec::new(raw_exec, supervisor.clone())), sleep.clone()),
        (Box::new(Exec::new(orch_driver_exec::Config::default(), supervisor.clone())), sleep),
        (Box::new(WasmDriver::new(wasm, supervisor.clone(), paths)), json!({"module": "sleeping.wat"})),
        (Box::new(DockerDriver::new(docker, identity)), container),
    ];
    let client = Docker::connect_with_unix(&engine.socket().to_string_lossy(), 60, API_DEFAULT_VERSION)?;

    let mut baselines: [Vec<Duration>; 2] = Default::default();
    let mut times: [Vec<Duration>; 4] = Default::default();
    let mut memory = [0; 4];
    let mut first_tasks = Vec::new();
    for round in 0..=ROUNDS {
        let baseline = [fork_and_exec()?, create_and_start(&client).await?];
        for ((driver, config), (times, memory)) in drivers.iter().zip(times.iter_mut().zip(&mut memory)) {
            let spec = spec(root.path(), config)?;
            let start = Instant::now();
            let handle = driver.start(spec).await?;
            let took = start.elapsed();
            // The first task compiles the module and fills caches. It keeps running, so that memory pages that tasks
            // share are not counted as private.
            if round == 0 {
                first_tasks.push((driver, handle.id));
                continue;
            }
            *memory = overhead_kib(&handle)?;
            driver.destroy(&handle.id).await?;
            times.push(took);
        }
        if round > 0 {
            baselines.iter_mut().zip(baseline).for_each(|(times, took)| times.push(took));
        }
    }
    for (driver, id) in first_tasks {
        driver.destroy(&id).await?;
    }
    supervisor.shutdown(true).await?;
    service.await?;

    let [fork, engine_alone] = baselines.map(Times::new);
    report::floor("fork and exec", &describe(&fork));
    report::floor("create and start by the engine of Docker", &describe(&engine_alone));
    let targets = [
        "none",
        &format!("≤ {}", ms(fork.median() + Duration::from_millis(10))),
        "≤ 10 ms at p99",
        &format!("≤ {}", ms(engine_alone.median() * 13 / 10)),
    ];
    for (((driver, _), times), (target, kib)) in drivers.iter().zip(times).zip(targets.into_iter().zip(memory)) {
        report::figure(&format!("start of a task, {}", driver.name()), &describe(&Times::new(times)), target);
        report::line(format!("  private memory besides the program: {kib} KiB"));
    }
    Ok(())
}

fn describe(times: &Times) -> String {
    format!("{}, p99 {}", ms(times.median()), ms(times.percentile(99)))
}

fn fork_and_exec() -> Result<Duration> {
    let start = Instant::now();
    let mut child = Command::new("/bin/sleep").arg("1000").stdin(Stdio::null()).spawn()?;
    let took = start.elapsed();
    child.kill()?;
    child.wait()?;
    Ok(took)
}

async fn create_and_start(docker: &Docker) -> Result<Duration> {
    let start = Instant::now();
    let body = ContainerCreateBody {
        image: Some(IMAGE.to_owned()),
        cmd: Some(["sleep", "1000"].map(str::to_owned).to_vec()),
        host_config: Some(HostConfig { network_mode: Some("host".to_owned()), ..HostConfig::default() }),
        ..ContainerCreateBody::default()
    };
    let made = docker.create_container(None::<CreateContainerOptions>, body).await?;
    docker.start_container(&made.id, None::<StartContainerOptions>).await?;
    let took = start.elapsed();
    docker.remove_container(&made.id, Some(RemoveContainerOptions { force: true, ..Default::default() })).await?;
    Ok(took)
}

fn spec(root: &Path, config: &Value) -> Result<TaskSpec> {
    let id = TaskId { alloc_id: AllocId::from_uuid(Uuid::new_v4()), task: "task".to_owned(), run: 0 };
    let alloc = root.join(id.alloc_id.to_string());
    let task = alloc.join("task");
    let shared = alloc.join("alloc");
    let local = task.join("local");
    let secrets = task.join("secrets");
    let logs = shared.join("logs");
    for directory in [&local, &secrets, &logs] {
        std::fs::create_dir_all(directory)?;
    }
    std::fs::write(local.join("sleeping.wat"), SLEEPING_MODULE)?;
    Ok(TaskSpec {
        id,
        config: serde_json::from_value(config.clone())?,
        limits: TaskLimits { cpu: Mhz(100), node_cpu: Mhz(4000), memory: MebiBytes(64), ..TaskLimits::default() },
        dirs: TaskDirs { task, local, secrets, shared },
        logs: LogSpec { dir: logs, max_files: 1, max_file_bytes: 1 << 20, disabled: false },
        ..TaskSpec::default()
    })
}

/// Private memory in KiB of the process between the agent and the program of a task.
fn overhead_kib(handle: &TaskHandle) -> Result<u64> {
    let state: Value = serde_json::from_slice(&handle.state)?;
    let pid = match state["container"].as_str() {
        Some(container) => {
            // The engine reports IDs of its own PID namespace, so the shim is found by its arguments.
            let found = Command::new("pgrep").args(["-f", &format!("containerd-shim.*{container}")]).output()?;
            String::from_utf8(found.stdout)?.lines().next().context("the container has no shim")?.to_owned()
        }
        None if handle.driver == "raw_exec" => return Ok(0),
        None => state["process"]["pid"].to_string(),
    };
    processes::private_kib(pid.parse()?).with_context(|| format!("cannot read the memory usage of process {pid}"))
}
