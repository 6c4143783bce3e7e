//! The command line of each program against the agent of the other.

use std::fs;
use std::path::Path;
use std::process::Command;

use orch_tests::nomad::Nomad;
use orch_tests::{Api, Cluster, cli};

use super::peer;

const GROUP: &str = r#"
group "g" {
  restart { attempts = 1 }
  task "t" {
    driver = "raw_exec"
    config {
      command = "/bin/sh"
      args    = ["-c", "cat local/text; exec sleep 600"]
    }
    template {
      destination = "local/text"
      data        = "{{ toUpper `hello` }}"
    }
    resources { memory = 32 }
  }
}"#;

const JOBS: [(&str, &str); 3] = [
    ("web", r#"update { min_healthy_time = "100ms" }"#),
    ("work", "type = \"batch\"\n parameterized {}"),
    ("night", "type = \"batch\"\n periodic { crons = [\"@yearly\"] }"),
];

/// Commands in their order, each with a part of its output.
const COMMANDS: [(&str, &str); 14] = [
    ("job validate web.hcl", "successful"),
    ("job run web.hcl", "successful"),
    ("job plan web.hcl", "Job Modify Index"),
    ("status web", "running"),
    ("job allocs -t {{.|sprig_toJson}} web", "running"),
    ("alloc fs -job web t/local/text", "HELLO"),
    ("job run work.hcl", "successful"),
    ("job dispatch -detach work", "work/dispatch-"),
    ("job run night.hcl", "next launch"),
    ("job periodic force -detach night", "Evaluation ID"),
    ("var lock locks/a echo held", "held"),
    ("node status -self", "ready"),
    ("operator autopilot set-config -min-quorum=3 -cleanup-dead-servers=false", "updated"),
    ("operator autopilot get-config", "MinQuorum = 3"),
];

fn run_all(program: &Path, agent: Api, directory: &Path) {
    for (line, expected) in COMMANDS {
        let mut command = Command::new(program);
        command.args(line.split(' ')).current_dir(directory).env("NOMAD_ADDR", format!("http://{}", agent.address()));
        let output = cli::output(&mut command);
        assert!(output.status == Some(0) && output.stdout.contains(expected), "{command:?}: {output:?}");
    }
}

#[test]
fn everyday_commands_work_against_either_agent() {
    let cluster = Cluster::empty();
    for (name, settings) in JOBS {
        fs::write(cluster.dir().join(format!("{name}.hcl")), format!("job {name:?} {{\n{settings}{GROUP}\n}}"))
            .unwrap();
    }
    if let Some(nomad) = Nomad::dev(&cluster, "") {
        run_all(&cli::binary(), nomad.api(), cluster.dir());
    }
    let agent = cluster.dev();
    run_all(&peer("nomad").unwrap_or_else(cli::binary), agent.api(), cluster.dir());
}
