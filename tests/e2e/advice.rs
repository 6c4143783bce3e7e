//! The command that `job why` advises ends the problem, when it is pasted into a shell that knows nothing of the cluster.

use std::process::Command;

use anyhow::Context as _;
use orch_tests::{Agent, Cluster, cli, wait_for};

use super::SOON;

/// It serves for three more seconds after SIGTERM, because a task that ends just after its first check counts as a one-off.
const SERVE: &str = "trap 'sleep 3; kill $!; exit 0' TERM; busybox httpd -f -p $NOMAD_PORT_http & wait";

const CHECKED: &str = r#"
    restart { on = "failure" }
    network {
      port "http" {}
    }
    service {
      port = "http"
      check {
        type     = "tcp"
        interval = "1s"
        timeout  = "30s"
      }
    }"#;

const CANARY: &str = "update {\n canary = 1\n min_healthy_time = \"1ms\"\n}";

/// A job in the namespace `shop`.
struct Advised {
    cluster: Cluster,
    dev: Agent,
}

impl Advised {
    fn new() -> Self {
        let cluster = Cluster::empty();
        let dev = cluster.dev();
        dev.cli().ok(["namespace", "apply", "shop"]);
        Self { cluster, dev }
    }

    fn submit(&self, of_job: &str, of_group: &str, script: &str) {
        let task = format!("driver = \"raw_exec\"\nconfig {{\ncommand = \"sh\"\nargs = [\"-c\", {script:?}]\n}}");
        let hcl = format!("job \"it\" {{\n{of_job}\ngroup \"it\" {{\n{of_group}\ntask \"it\" {{\n{task}\n}}\n}}\n}}");
        self.orch(&format!("job run -detach {}", self.cluster.write_job(&hcl).display()));
    }

    /// Only its flags name the agent and the namespace.
    fn orch(&self, arguments: &str) -> String {
        let address = self.dev.cli().address().to_owned();
        self.shell(&format!("orch -address={address} -namespace=shop {arguments}"))
    }

    #[track_caller]
    fn shell(&self, line: &str) -> String {
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("orch() {{ \"$0\" \"$@\"; }}; {line}")).arg(cli::binary());
        let output = cli::output(command.env_remove("ORCH_ADDR").env_remove("NOMAD_ADDR"));
        assert_eq!(output.status, Some(0), "{line}: {output:?}");
        output.stdout
    }

    /// The reasons, once their summary has this code.
    #[track_caller]
    fn wait_for_reason(&self, code: &str) -> serde_json::Value {
        wait_for(&format!("the reason is {code}"), SOON, || {
            let why = self.dev.api().get("/v1/orch/job/it/why?namespace=shop")?;
            (why["Summary"]["Code"] == code).then(|| why.clone()).context(why)
        })
    }

    #[track_caller]
    fn follow_advice(&self, code: &str) {
        self.wait_for_reason(code);
        let why = self.orch("job why it");
        self.shell(why.lines().find_map(|line| line.strip_prefix("Next: ")).expect(&why));
    }
}

#[test]
fn a_service_that_has_ended_runs_again() {
    let job = Advised::new();
    job.submit("update { min_healthy_time = \"1ms\" }", CHECKED, SERVE);
    job.wait_for_reason("running");
    let allocs = job.dev.api().get("/v1/job/it/allocations?namespace=shop").unwrap();
    job.orch(&format!("alloc signal -s TERM {}", allocs[0]["ID"].as_str().unwrap()));
    job.follow_advice("service_ended");
    assert_eq!(job.wait_for_reason("running")["Health"], "healthy");
}

#[test]
fn a_paused_deployment_goes_on_and_its_canaries_are_promoted() {
    let job = Advised::new();
    job.submit(CANARY, "", "exec sleep 1000");
    job.wait_for_reason("running");
    job.submit(CANARY, "", "exec sleep 2000");
    job.wait_for_reason("awaits_promotion");
    let deployment = job.dev.api().get("/v1/job/it/deployment?namespace=shop").unwrap();
    job.orch(&format!("deployment pause {}", deployment["ID"].as_str().unwrap()));
    // The first command follows the deployment to its end, which needs the second.
    std::thread::scope(|scope| {
        scope.spawn(|| job.follow_advice("paused_deployment"));
        job.follow_advice("awaits_promotion");
    });
    job.wait_for_reason("running");
}

#[test]
fn launches_take_place_again_after_one_has_hung() {
    let job = Advised::new();
    let periodic = "type = \"batch\"\nperiodic {\ncrons = [\"* * * * * * *\"]\nprohibit_overlap = true\n}";
    let first = job.cluster.dir().join("first");
    job.submit(periodic, "", &format!("if mkdir {0}; then exec sleep 1000; fi; touch {0}/again", first.display()));
    wait_for("the first launch hangs", SOON, || Ok(first.metadata()?));
    job.follow_advice("missed_launch");
    wait_for("another launch has run", SOON, || Ok(first.join("again").metadata()?));
}

#[test]
fn a_stop_and_a_purge_of_the_node_name_the_data_first() {
    let job = Advised::new();
    job.submit("update { min_healthy_time = \"1ms\" }", "ephemeral_disk { sticky = true }", "exec sleep 1000");
    job.wait_for_reason("running");
    let said = job.orch("job stop -detach it 2>&1");
    assert!(said.starts_with("Note: Job \"it\" has data only on node ") && said.contains("sticky disk"), "{said}");
    let nodes = job.dev.api().get("/v1/nodes").unwrap();
    let said = job.orch(&format!("node purge -force -detach {} 2>&1", nodes[0]["ID"].as_str().unwrap()));
    assert!(said.starts_with("Warning: The sticky disk of \"it.it[0]\" stays on the node"), "{said}");
}
