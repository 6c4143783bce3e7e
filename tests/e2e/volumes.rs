//! Volumes, artifacts and templates of tasks, and access to tasks through every agent.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;

use anyhow::ensure;
use orch_tests::{Cluster, wait_for};

use super::SOON;

/// A job that counts its starts in a volume, and prints its shared file, artifact and template.
fn counting(volume: &str, artifact: &str) -> String {
    format!(
        r#"
job "counting" {{
  group "main" {{
    volume "data" {{
      type            = "host"
      source          = "{volume}"
      access_mode     = "single-node-single-writer"
      attachment_mode = "file-system"
    }}
    volume "shared" {{
      type      = "host"
      source    = "shared"
      read_only = true
    }}
    network {{
      port "echo" {{}}
    }}
    task "main" {{
      driver = "exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "cat /shared/word local/fetched local/made; echo start >> /data/starts; wc -l < /data/starts; exec sleep 100000"]
      }}
      volume_mount {{
        volume      = "data"
        destination = "/data"
      }}
      volume_mount {{
        volume      = "shared"
        destination = "/shared"
      }}
      artifact {{
        source      = "{artifact}"
        destination = "local/fetched"
        mode        = "file"
      }}
      template {{
        destination = "local/made"
        data        = "{{{{ env \"NOMAD_JOB_NAME\" | toUpper }}}}\n"
      }}
      action "greet" {{
        command = "/bin/echo"
        args    = ["hello from ${{NOMAD_TASK_NAME}}"]
      }}
      resources {{
        cpu    = 50
        memory = 32
      }}
    }}
    task "echo" {{
      driver = "raw_exec"
      config {{
        command = "python3"
        args    = ["-c", "import os,socket\ns=socket.create_server((os.environ['NOMAD_IP_echo'],int(os.environ['NOMAD_PORT_echo'])))\nwhile True:\n c=s.accept()[0]\n while d:=c.recv(4096): c.sendall(d.upper())\n c.close()"]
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

pub(crate) const VOLUME: &str = r#"
name      = "ledger"
type      = "host"
plugin_id = "mkdir"
capability {
  access_mode     = "single-node-single-writer"
  attachment_mode = "file-system"
}
parameters {
  mode = "0777"
}
"#;

#[test]
fn each_server_creates_and_deletes_a_volume() {
    let cluster = Cluster::builder().servers(3).clients(1).start();
    let spec = cluster.dir().join("volume.hcl");
    fs::write(&spec, VOLUME).unwrap();
    // Only one server has a session with the node. The others must forward the request.
    for server in &cluster.servers {
        server.cli().ok(["volume".as_ref(), "create".as_ref(), spec.as_os_str()]);
        let volumes = server.api().get("/v1/volumes?type=host").unwrap();
        server.cli().ok(["volume", "delete", volumes[0]["ID"].as_str().unwrap()]);
        assert_eq!(server.api().get("/v1/volumes?type=host").unwrap(), serde_json::json!([]));
    }
}

#[test]
fn volumes_keep_their_data_and_every_agent_gives_access_to_tasks() {
    let shared = tempfile::tempdir().unwrap();
    fs::write(shared.path().join("word"), "shared\n").unwrap();
    let volume = format!("  host_volume \"shared\" {{ path = \"{}\" }}\n", shared.path().display());
    let cluster = Cluster::builder().servers(3).clients(2).client_hcl(&volume).start();
    let api = cluster.api();
    let cli = cluster.cli();

    let spec = cluster.dir().join("volume.hcl");
    fs::write(&spec, VOLUME).unwrap();
    cli.ok(["volume".as_ref(), "create".as_ref(), spec.as_os_str()]);
    let volumes = wait_for("the volume is ready", SOON, || {
        let volumes = api.get("/v1/volumes?type=host")?;
        ensure!(volumes[0]["State"] == "ready", "{volumes}");
        Ok(volumes)
    });
    let id = volumes[0]["ID"].as_str().unwrap();
    let node = volumes[0]["NodeID"].as_str().unwrap();

    let job = counting("ledger", &serve_file("fetched\n"));
    for starts in 1..=2 {
        cluster.run_job(&job);
        let alloc = api.wait_running("counting", 1, SOON).remove(0);
        assert_eq!(alloc.node_id, node, "the task must run on the node of its volume");
        wait_for("the task has printed its files and the number of starts", SOON, || {
            let log = api.stdout(&alloc.id, "main")?;
            ensure!(log == format!("shared\nfetched\nCOUNTING\n{starts}\n"), "{log}");
            Ok(())
        });
        if starts == 1 {
            let refused = cli.run(["volume", "delete", id]);
            assert_ne!(refused.status, Some(0), "a volume in use must not be deleted: {refused:?}");
            assert_access_through_all_agents(&cluster, &alloc.id);
            cli.ok(["job", "stop", "-purge", "counting"]);
        }
    }
    cli.ok(["job", "stop", "-purge", "counting"]);
    wait_for("the volume can be deleted", SOON, || {
        let deleted = cli.run(["volume", "delete", id]);
        ensure!(deleted.status == Some(0), "{deleted:?}");
        Ok(())
    });
}

/// Runs a command and an action in a task, and forwards a port to it, through each agent.
fn assert_access_through_all_agents(cluster: &Cluster, alloc: &str) {
    for agent in cluster.servers.iter().chain(&cluster.clients) {
        let name = &agent.name;
        let cli = agent.cli();
        let run = cli.run([
            "alloc",
            "exec",
            "-i=false",
            "-t=false",
            "-task",
            "main",
            alloc,
            "sh",
            "-c",
            "cat local/made; exit 7",
        ]);
        assert_eq!((run.status, run.stdout.as_str()), (Some(7), "COUNTING\n"), "through {name}: {run:?}");
        let greeting = cli.ok(["action", "-i=false", "-t=false", "-alloc", alloc, "-task", "main", "greet"]);
        assert_eq!(greeting, "hello from main\n", "through {name}");
        let local = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut forward =
            cli.command(["alloc", "port-forward", "-task", "echo", alloc, &format!("{}:echo", local.port())]);
        let mut forward = forward.spawn().unwrap();
        let response = wait_for("the forwarded port responds", SOON, || {
            let mut stream = TcpStream::connect(local)?;
            stream.write_all(b"through")?;
            stream.shutdown(std::net::Shutdown::Write)?;
            let mut text = String::new();
            stream.read_to_string(&mut text)?;
            Ok(text)
        });
        forward.kill().unwrap();
        forward.wait().unwrap();
        assert_eq!(response, "THROUGH", "through {name}");
    }
}

/// Serves `text` over HTTP until the test process exits. Returns the URL.
fn serve_file(text: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = [0; 4096];
            let read = stream.read(&mut request).unwrap_or(0);
            let body = if request[..read].starts_with(b"GET ") { text } else { "" };
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", text.len());
            // Fails if the client has closed the connection.
            let _closed = stream.write_all(format!("{head}{body}").as_bytes());
        }
    });
    format!("http://{address}/file")
}
