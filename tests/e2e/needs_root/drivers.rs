//! The drivers `java` and `qemu` in an agent, with a real JVM and emulator.

use std::net::TcpStream;

use anyhow::ensure;
use orch_tests::api::{Alloc, text};
use orch_tests::file_server::FileServer;
use orch_tests::{Agent, Cluster, Role, address, http, processes, wait_for};

use crate::{SOON, wait_no_processes};

fn start(cluster: &Cluster, hcl: &str) -> Agent {
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(hcl);
    agent.start();
    agent.api().wait_nodes(1, SOON);
    agent
}

fn node(agent: &Agent) -> serde_json::Value {
    let api = agent.api().with_timeout(SOON);
    api.get(&format!("/v1/node/{}", agent.node_id(&api))).unwrap()
}

/// Kills and starts the agent, and asserts that the allocation keeps its processes.
fn restart(agent: &mut Agent, alloc: &Alloc) {
    let before = processes::of_alloc(&alloc.id);
    agent.kill();
    agent.start();
    let api = agent.api().with_timeout(SOON);
    wait_for("the agent has restored the task", SOON, || {
        let stats = api.get(&format!("/v1/client/allocation/{}/stats", alloc.id))?;
        ensure!(stats["ResourceUsage"]["MemoryStats"]["Usage"].as_u64() > Some(0), "{stats}");
        Ok(())
    });
    assert!(!before.is_empty());
    assert_eq!(processes::of_alloc(&alloc.id), before);
}

#[test]
fn podman_java_and_qemu_are_off_unless_the_configuration_names_them() {
    let cluster = Cluster::empty();
    for (index, (options, plugin, expected)) in [
        ("", "", vec![]),
        (r#""driver.allowlist" = "exec,java""#, r#"plugin "qemu" {}"#, vec!["java"]),
        (r#""driver.denylist" = "qemu""#, r#"plugin "qemu" {}"#, vec![]),
        ("", "plugin \"podman\" {\n config {\n recover_stopped = true\n }\n}", vec![]),
    ]
    .into_iter()
    .enumerate()
    {
        let options = format!("options = {{ {options} }}");
        let mut agent = cluster.agent(&format!("a{index}"), address::claim(), Role::Dev, &options);
        agent.configure(&format!("{plugin}\n"));
        agent.start();
        agent.api().wait_nodes(1, SOON);
        let drivers = wait_for("the node lists its drivers", SOON, || {
            let drivers = node(&agent)["Drivers"].take();
            ensure!(expected.iter().chain(&["exec"]).all(|name| drivers.get(name).is_some()), "{drivers}");
            Ok(drivers)
        });
        let listed: Vec<_> =
            ["java", "podman", "qemu"].into_iter().filter(|name| drivers.get(name).is_some()).collect();
        assert_eq!(listed, expected, "{options}");
    }
}

#[test]
fn a_jvm_serves_from_its_sandbox_and_survives_the_agent() {
    let cluster = Cluster::empty();
    let mut agent = start(&cluster, "plugin \"java\" {}\n");
    let api = agent.api().with_timeout(SOON);
    cluster.run_job_on(&agent, include_str!("../../../examples/java.hcl"));
    let alloc = api.wait_running("java", 1, SOON).remove(0);
    let port = api.port(&alloc.id, "http").unwrap();
    assert_eq!(wait_for("the JVM responds", SOON, || http::get(port, "/", SOON)), "hello from Java, as nobody\n");
    let attributes = &node(&agent)["Attributes"];
    let [version, runtime] = ["version", "runtime"].map(|name| text(&attributes[format!("driver.java.{name}")]));
    assert!(!version.is_empty() && runtime.contains(&version), "{attributes}");

    restart(&mut agent, &alloc);
    agent.cli().ok(["job", "stop", "java"]);
    wait_no_processes(&[alloc]);
}

/// A disk whose boot sector writes `<up>` to the serial port, waits for the power button, writes `<off>` and powers off.
fn disk() -> Vec<u8> {
    // mov dx, 0x3f8; then for each byte: mov al, BYTE; out dx, al
    let print =
        |text: &str| [vec![0xba, 0xf8, 0x03], text.bytes().flat_map(|byte| [0xb0, byte, 0xee]).collect()].concat();
    // mov dx, 0x602; mov ax, 0x100; out dx, ax: enables the button in ACPI's PM1 register
    let enable = vec![0xba, 0x02, 0x06, 0xb8, 0x00, 0x01, 0xef];
    // sti; hlt; mov dx, 0x600; in ax, dx; test ah, 1; jz to the sti
    let wait = vec![0xfb, 0xf4, 0xba, 0x00, 0x06, 0xed, 0xf6, 0xc4, 0x01, 0x74, 0xf5];
    // mov dx, 0x604; mov ax, 0x2000; out dx, ax; jmp to itself
    let power_off = vec![0xba, 0x04, 0x06, 0xb8, 0x00, 0x20, 0xef, 0xeb, 0xfe];
    // The BIOS writes to the same port when its timer fires: cli
    let mut disk = [vec![0xfa], enable, print("<up>"), wait, vec![0xfa], print("<off>"), power_off].concat();
    disk.resize(510, 0);
    disk.extend([0x55, 0xaa]);
    disk.resize(1 << 20, 0);
    disk
}

#[test]
fn a_guest_survives_the_agent_and_is_shut_down_by_its_power_button() {
    let cluster = Cluster::empty();
    let server = FileServer::start(&disk()).unwrap();
    let mut agent = start(&cluster, "plugin \"qemu\" {}\n");
    let api = agent.api().with_timeout(SOON);
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/qemu.hcl");
    agent.cli().ok(["job", "run", "-detach", &format!("-var=image=http://{}/disk", server.address), example]);
    let alloc = api.wait_running("qemu", 1, SOON).remove(0);
    let wait_console = |text: &str| {
        wait_for(text, SOON, || {
            let console = api.stdout(&alloc.id, "guest")?;
            ensure!(console.contains(text), "{console:?}");
            Ok(())
        });
    };
    wait_console("<up>");
    TcpStream::connect(api.port(&alloc.id, "ssh").unwrap()).expect("the emulator listens for the guest");
    let version = text(&node(&agent)["Attributes"]["driver.qemu.version"]);
    assert_eq!(version.split('.').flat_map(str::parse::<u8>).count(), 3, "{version}");

    restart(&mut agent, &alloc);
    agent.cli().ok(["job", "stop", "qemu"]);
    wait_console("<off>");
    wait_no_processes(&[alloc]);
}
