//! Follows pages of the manual as a reader would, block by block.
//!
//! | in the page | in the test |
//! | --- | --- |
//! | an `hcl` block that begins with `# NAME.hcl` | is saved under that name |
//! | an `sh` block that begins with `orch agent` | runs until the end of the page, as in a terminal of its own |
//! | any other `sh` block | must succeed |
//! | an `output` block | the `sh` block before it must print each line; `…` omits lines, or a part of one |
//! | `<!-- test: exit 1 -->` before an `sh` block | the block must end with that status |
//! | `<!-- test: poll -->` before an `sh` block | the block is repeated until it shows a state that comes later |
//! | a `shell` block | does not run: it builds, installs or needs several machines |

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::{Api, Cluster, cli, lan, processes, wait_for};

use super::SOON;

/// One test for each page. `follow_alone` needs only the agent, `follow_with_docker` also containers.
macro_rules! pages {
    ($follow:ident: $($name:ident = $page:literal,)*) => {
        $(
            #[test]
            fn $name() {
                $follow($page);
            }
        )*
    };
}

pages! { follow_alone:
    the_readme = "README.md",
    the_page_on_acl = "docs/acl.md",
    the_page_on_autoscaling = "docs/autoscaling.md",
    the_page_on_backups = "docs/backups.md",
    the_page_on_canaries = "docs/canaries.md",
    the_page_on_consul = "docs/consul.md",
    the_page_on_dependencies = "docs/dependencies.md",
    the_page_on_devices = "docs/devices.md",
    the_page_on_edge = "docs/edge.md",
    the_page_on_events = "docs/events.md",
    the_page_on_getting_started = "docs/getting-started.md",
    the_page_on_gitops = "docs/gitops.md",
    the_page_on_health = "docs/health.md",
    the_page_on_identities = "docs/identities.md",
    the_page_on_ingress = "docs/ingress.md",
    the_page_on_keyring = "docs/keyring.md",
    the_page_on_kv = "docs/kv.md",
    the_page_on_logs = "docs/logs.md",
    the_page_on_mesh = "docs/mesh.md",
    the_page_on_mesh_names = "docs/mesh-names.md",
    the_page_on_moving_volumes = "docs/moving-volumes.md",
    the_page_on_networks = "docs/networks.md",
    the_page_on_node_scaling = "docs/node-scaling.md",
    the_page_on_notifications = "docs/notifications.md",
    the_page_on_operations = "docs/operations.md",
    the_page_on_applications = "docs/applications.md",
    the_page_on_packs = "docs/packs.md",
    the_page_on_quotas = "docs/quotas.md",
    the_page_on_recovery = "docs/recovery.md",
    the_page_on_scripting = "docs/scripting.md",
    the_page_on_security = "docs/security.md",
    the_page_on_services = "docs/services.md",
    the_page_on_simulate = "docs/simulate.md",
    the_page_on_sizing = "docs/sizing.md",
    the_page_on_standalone_services = "docs/standalone-services.md",
    the_page_on_stats = "docs/stats.md",
    the_page_on_telemetry = "docs/telemetry.md",
    the_page_on_templates = "docs/templates.md",
    the_page_on_variables = "docs/variables.md",
    the_page_on_volumes = "docs/volumes.md",
}

pages! { follow_with_docker:
    the_examples = "examples/README.md",
    the_guide_to_a_database = "docs/guide-database.md",
    the_guide_to_ci = "docs/guide-ci.md",
    the_page_on_compose = "docs/compose.md",
    the_page_on_drivers = "docs/drivers.md",
}

#[test]
fn the_page_on_kubernetes() {
    follow_with_docker("docs/kube.md");
}

#[test]
fn shown_output_may_differ_only_in_ids_times_and_omissions() {
    let printed = "ID        Count  Status   Created\n0f3a9c21  2      running  1m12s ago\nat 2031-01-02T03:04:05Z\n";
    for shown in ["abcdefab 2 running 3s ago", "at 2026-12-26T05:17:27Z\n…\nID … Created"] {
        compare(shown, printed).unwrap();
    }
    for shown in ["abcdefab 3 running 3s ago", "abcdefab 2 failed 3s ago", "ID Count", "ID … Status", "ID …\nID …"]
    {
        assert!(compare(shown, printed).is_err(), "{shown}");
    }
}

/// In an empty network: the pages use the default ports, which must be free.
fn follow_alone(page: &str) {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    lan::shell("ip link set lo up").unwrap();
    follow(page, None);
}

fn follow_with_docker(page: &str) {
    let engine = Engine::start();
    engine.enter_network();
    engine.docker(&["tag", IMAGE, "busybox:1.36"]);
    follow(page, Some(&engine));
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Runs all steps of a page. With an `engine`, its agents can run containers.
fn follow(page: &str, engine: Option<&Engine>) {
    let steps = parse(&fs::read_to_string(repository().join(page)).unwrap());
    assert!(steps.iter().any(|step| matches!(step, Step::Run(run) if !run.shown.is_empty())), "{page} shows no output");
    let mut reader = Reader::new(&engine.map(Engine::agent_hcl).unwrap_or_default());
    for step in steps {
        match step {
            Step::Save { name, text } => fs::write(reader.home.join(name), text).unwrap(),
            Step::StartAgent { command } => {
                reader.start_agent(&command);
                if engine.is_some() {
                    wait_for_docker();
                }
            }
            Step::Run(run) if run.is_polled => wait_for(&format!("{page} is right"), SOON, || reader.run(&run)),
            Step::Run(run) => reader.run(&run).unwrap_or_else(|error| panic!("{page}: {error:#}")),
        }
    }
    reader.stop_agents();
}

/// A node can be ready before it has found its Docker engine.
fn wait_for_docker() {
    wait_for("the docker driver is healthy", SOON, || {
        let nodes = Api::new(Ipv4Addr::LOCALHOST).get("/v1/nodes")?;
        ensure!(nodes[0]["Drivers"]["docker"]["Healthy"] == true, "{nodes}");
        Ok(())
    });
}

enum Step {
    Save { name: String, text: String },
    StartAgent { command: String },
    Run(Run),
}

#[derive(Default)]
struct Run {
    script: String,
    status: i32,
    shown: String,
    is_polled: bool,
}

fn parse(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut next = Run::default();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        match line.strip_prefix("<!-- test: ").and_then(|rest| rest.strip_suffix(" -->")) {
            Some("poll") => next.is_polled = true,
            Some(other) => next.status = other.strip_prefix("exit ").expect("`poll` or `exit N`").parse().unwrap(),
            None => {}
        }
        let Some(label) = line.trim_start().strip_prefix("```") else { continue };
        let body: Vec<&str> = lines.by_ref().take_while(|line| line.trim_start() != "```").collect();
        let text = body.join("\n") + "\n";
        match label {
            "hcl" => {
                let name = body[0].strip_prefix("# ").filter(|name| name.ends_with(".hcl"));
                steps.extend(name.map(|name| Step::Save { name: name.to_owned(), text }));
            }
            "sh" if text.starts_with("orch agent ") => {
                assert_eq!(body.len(), 1, "an agent needs a block of its own: {text}");
                steps.push(Step::StartAgent { command: body[0].split('#').next().unwrap().to_owned() });
            }
            "sh" => steps.push(Step::Run(Run { script: text, ..std::mem::take(&mut next) })),
            "output" => match steps.last_mut() {
                Some(Step::Run(run)) => run.shown.push_str(&text),
                _ => panic!("output without a command: {text}"),
            },
            "shell" | "text" => {}
            other => panic!("unknown label {other:?} of a block"),
        }
    }
    steps
}

/// A reader's machine: an empty working directory beside `examples/`, and `orch` on the `PATH`.
struct Reader {
    home: PathBuf,
    agents: Vec<Child>,
    /// Removes files, processes and cgroups, also after a failure.
    scratch: Cluster,
}

impl Reader {
    fn new(agent_hcl: &str) -> Self {
        let scratch = Cluster::empty();
        let dir = scratch.dir();
        for name in ["bin", "home", "tmp"] {
            fs::create_dir(dir.join(name)).unwrap();
        }
        symlink(cli::binary().canonicalize().unwrap(), dir.join("bin/orch")).unwrap();
        symlink(repository().join("examples"), dir.join("home/examples")).unwrap();
        let cgroup = format!("client {{\n  cgroup_parent = \"{}\"\n}}\n", scratch.cgroup_parent());
        fs::write(dir.join("test.hcl"), cgroup + agent_hcl).unwrap();
        Self { home: dir.join("home"), agents: Vec::new(), scratch }
    }

    fn shell(&self, script: &str) -> Command {
        let dir = self.scratch.dir();
        let mut command = Command::new("/bin/sh");
        command.args(["-ec", script]).current_dir(&self.home).env_clear();
        command.env("PATH", format!("{}:/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin", dir.join("bin").display()));
        command.env("HOME", &self.home).env("TMPDIR", dir.join("tmp")).env("TZ", "UTC");
        command.envs(orch_tests::repository::IDENTITY);
        command
    }

    fn log_path(&self, agent: usize) -> PathBuf {
        self.scratch.dir().join(format!("agent-{agent}.log"))
    }

    /// Starts an agent, and waits until its node is ready.
    fn start_agent(&mut self, command: &str) {
        let path = self.log_path(self.agents.len());
        let log = File::create(&path).unwrap();
        let mut agent = self.shell(&format!("exec {command} -config={}/test.hcl", self.scratch.dir().display()));
        self.agents.push(agent.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
        wait_for(&format!("the node of `{command}` is ready"), SOON, || {
            let log = || fs::read_to_string(&path).unwrap();
            let nodes = Api::new(Ipv4Addr::LOCALHOST).nodes().with_context(log)?;
            ensure!(nodes.iter().filter(|node| node.is_ready()).count() == self.agents.len(), "{}", log());
            Ok(())
        });
    }

    fn run(&self, run: &Run) -> Result<()> {
        // A terminal shows both streams.
        let output = cli::output(&mut self.shell(&format!("exec 2>&1\n{}", run.script)));
        let context = || format!("{}printed\n{}", run.script, output.stdout);
        ensure!(output.status == Some(run.status), "{}and ended with {:?}", context(), output.status);
        compare(&run.shown, &output.stdout).with_context(context)
    }

    /// Presses Ctrl-C in each agent's terminal, which the pages say removes everything but the volumes with data.
    fn stop_agents(&mut self) {
        let mut logs = String::new();
        while let Some(mut agent) = self.agents.pop() {
            processes::signal(i32::try_from(agent.id()).unwrap(), Signal::SIGINT);
            let status = wait_for("the agent has exited", SOON, || agent.try_wait()?.context("it runs"));
            let log = fs::read_to_string(self.log_path(self.agents.len())).unwrap();
            assert!(status.success(), "{status}\n{log}");
            logs += &log;
        }
        wait_for("the agents have left no processes, and no data that they have not named", SOON, || {
            let left = processes::of_directory(self.scratch.dir());
            let mut files: Vec<_> = fs::read_dir(self.scratch.dir().join("tmp"))?.collect::<Result<_, _>>()?;
            files.retain(|file| !logs.contains(&format!("{} is kept", file.path().display())));
            ensure!(left.is_empty() && files.is_empty(), "{left:?} {files:?}");
            Ok(())
        });
    }
}

/// Checks that each shown line matches a printed line of its own. Order is ignored, because tables sort by ID or time.
fn compare(shown: &str, printed: &str) -> Result<()> {
    let mut printed: Vec<String> = printed.lines().map(mask_line).collect();
    for line in shown.lines().filter(|line| !matches!(line.trim(), "" | "…")) {
        let masked = mask_line(line);
        let position = printed.iter().position(|other| is_like(&masked, other));
        let position = position.with_context(|| format!("no line is like {line:?}"))?;
        printed.remove(position);
    }
    Ok(())
}

/// Each `…` in `pattern` stands for any text.
fn is_like(pattern: &str, line: &str) -> bool {
    let Some((start, later)) = pattern.split_once('…') else { return line == pattern };
    let Some(rest) = line.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|skipped| rest.get(skipped..)).any(|end| is_like(later, end))
}

/// Removes what differs from run to run: the width of columns, IDs, dates, ports and durations.
fn mask_line(line: &str) -> String {
    line.split_whitespace().map(mask_word).collect::<Vec<_>>().join(" ")
}

fn mask_word(word: &str) -> String {
    let is_duration = word.starts_with(|c: char| c.is_ascii_digit()) && word.ends_with(['s', 'm', 'h']);
    if is_duration {
        return "#".to_owned();
    }
    let runs = word.as_bytes().chunk_by(|a, b| a.is_ascii_hexdigit() == b.is_ascii_hexdigit());
    runs.map(|run| {
        // Single digits stay: they are counts and versions.
        let is_number = run.len() > 1 && run.iter().all(u8::is_ascii_digit);
        let is_id = run.len() > 3 && run[0].is_ascii_hexdigit();
        if is_number || is_id { "#" } else { str::from_utf8(run).unwrap() }
    })
    .collect()
}
