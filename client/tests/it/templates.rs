//! Templates and their change modes.

use std::path::PathBuf;
use std::sync::Arc;

use orch_model::allocation::{AllocUpdate, ClientStatus, DesiredStatus, TaskRunState};
use orch_model::job::{ChangeScript, Job, Template};
use orch_model::{Allocation, Nanos};
use orch_node_api::local::{AllocControl as _, RestartTarget};
use serde_json::{Value, json};

use crate::node::{Machine, alloc, alloc_id, job};
use crate::server::Server;

/// Renders the file `alloc/data/input` to `local/out`.
fn template(change_mode: &str) -> Template {
    Template {
        embedded_tmpl: "it says {{ file \"/alloc/data/input\" }}".into(),
        dest_path: "local/out".into(),
        change_mode: change_mode.into(),
        splay: Nanos::ZERO,
        ..Template::default()
    }
}

fn with(template: Template, config: Value) -> Allocation {
    let mut job: Job = job("web", &[config]);
    job.task_groups[0].tasks[0].templates = vec![template];
    alloc(1, &job)
}

struct Files(PathBuf);

impl Files {
    /// Creates the allocation directory with this input, before the allocation exists.
    fn new(machine: &Machine, input: &str) -> Self {
        let files = Self(machine.alloc_dir(alloc_id(1)));
        std::fs::create_dir_all(files.0.join("alloc/data")).unwrap();
        files.write(input);
        files
    }

    fn write(&self, input: &str) {
        std::fs::write(self.0.join("alloc/data/input"), input).unwrap();
    }

    fn out(&self) -> String {
        std::fs::read_to_string(self.0.join("app/local/out")).unwrap()
    }
}

fn has_event(update: &AllocUpdate, kind: &str, text: &str) -> bool {
    let mut events = update.tasks[0].events.iter();
    events.any(|event| event.kind.type_name() == kind && event.kind.message().contains(text))
}

async fn wait_for(server: &Server, what: &str, reached: impl Fn(&AllocUpdate) -> bool) {
    server.wait(what, |state| state.last(alloc_id(1)).is_some_and(&reached)).await;
}

fn runs_as(run: u32) -> impl Fn(&AllocUpdate) -> bool {
    move |update| update.tasks[0].state == TaskRunState::Running && update.tasks[0].restarts == run
}

#[tokio::test]
async fn a_task_starts_with_its_rendered_templates_and_their_variables() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let env = Template {
        embedded_tmpl: "GREETING=\"hello {{ env \"NOMAD_TASK_NAME\" }} {{ file \"/alloc/data/input\" }}\"".into(),
        envvars: true,
        perms: "0600".into(),
        ..template("restart")
    };
    server.put(with(env, json!({"stdout_string": "${GREETING}"}))).await;
    wait_for(&server, "an event about the missing file", |update| has_event(update, "Template", "Missing: ")).await;
    assert!(machine.tasks().await.is_empty());
    let files = Files::new(&machine, "you");
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    assert_eq!(std::fs::read_to_string(files.0.join("alloc/logs/app.stdout.0")).unwrap(), "hello app you");
    node.stop().await;
}

#[tokio::test]
async fn a_task_that_waits_for_its_templates_can_be_stopped() {
    let server = Server::start().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    server.put(with(template("restart"), json!({}))).await;
    server.wait_status(alloc_id(1), ClientStatus::Pending).await;
    server.modify(alloc_id(1), |alloc| alloc.desired = DesiredStatus::Stop).await;
    server.wait_status(alloc_id(1), ClientStatus::Complete).await;
    assert!(machine.tasks().await.is_empty());
    node.stop().await;
}

#[tokio::test]
async fn a_change_restarts_or_signals_the_task_or_does_nothing() {
    for (mode, event, run) in [("restart", "Restart Signaled", 1), ("signal", "Signaling", 0), ("noop", "Started", 0)] {
        let server = Server::start().await;
        let machine = Machine::new();
        let files = Files::new(&machine, "one");
        let node = machine.start(&server).await;
        let template = Template { change_signal: "SIGHUP".into(), ..template(mode) };
        server.put(with(template, json!({}))).await;
        server.wait_status(alloc_id(1), ClientStatus::Running).await;
        assert_eq!(files.out(), "it says one");
        files.write("another");
        machine.wait("the new text", async || files.out() == "it says another").await;
        wait_for(&server, mode, |update| runs_as(run)(update) && has_event(update, event, "")).await;
        node.stop().await;
    }
}

#[tokio::test]
async fn a_failed_change_script_fails_its_task_with_fail_on_error() {
    for fail_on_error in [true, false] {
        let server = Server::start().await;
        let machine = Machine::new();
        let files = Files::new(&machine, "one");
        let node = machine.start(&server).await;
        let script = ChangeScript { command: "reload".into(), fail_on_error, ..ChangeScript::default() };
        let template = Template { change_script: Some(script), ..template("script") };
        server.put(with(template, json!({"exec_command": {"exit_code": 3}}))).await;
        server.wait_status(alloc_id(1), ClientStatus::Running).await;
        files.write("another");
        let has_failed = |update: &AllocUpdate| has_event(update, "Template", "ended with exit code 3");
        wait_for(&server, "an event about the script", has_failed).await;
        if fail_on_error {
            server.wait_status(alloc_id(1), ClientStatus::Failed).await;
        } else {
            assert_eq!(machine.tasks().await.len(), 1);
        }
        node.stop().await;
    }
}

#[tokio::test]
async fn an_invalid_template_fails_immediately_with_its_position() {
    let syntax = Template { embedded_tmpl: "line one\n{{ nosuchfunction }}".into(), ..template("restart") };
    let outside =
        Template { embedded_tmpl: String::new(), source_path: "../other/secrets/key".into(), ..template("restart") };
    for (broken, cause) in [(syntax, "local/out line 2"), (outside, "local/out: ../other/secrets/key is outside")] {
        let server = Server::start().await;
        let machine = Machine::new();
        let node = machine.start(&server).await;
        server.put(with(broken, json!({}))).await;
        server.wait_status(alloc_id(1), ClientStatus::Failed).await;
        let update = server.state().last(alloc_id(1)).unwrap().clone();
        assert!(has_event(&update, "Template", &format!("Template failed: template {cause}")), "{update:#?}");
        assert_eq!(update.tasks[0].restarts, 0);
        node.stop().await;
    }
}

#[tokio::test]
async fn changes_while_the_agent_was_stopped_take_effect_after_its_restart() {
    let server = Server::start().await;
    let machine = Machine::new();
    let files = Files::new(&machine, "one");
    let node = machine.start(&server).await;
    server.put(with(template("restart"), json!({}))).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    node.kill().await;
    let unchanged = machine.start(&server).await;
    server.wait("a second session", |state| state.hellos.len() == 2).await;
    unchanged.stop().await;
    files.write("another");
    let node = machine.start(&server).await;
    wait_for(&server, "a second run", runs_as(1)).await;
    assert_eq!(files.out(), "it says another");
    node.stop().await;
}

#[tokio::test]
async fn a_restart_that_waits_for_its_splay_survives_the_agent() {
    let server = Server::start().await;
    let machine = Machine::new();
    let files = Files::new(&machine, "one");
    let node = machine.start(&server).await;
    let marker = files.0.join("app/private/template-0.changed");
    server.put(with(template("restart"), json!({}))).await;
    server.wait_status(alloc_id(1), ClientStatus::Running).await;
    node.kill().await;
    // What an agent leaves behind that has rendered a change, and ends before the splay is over.
    files.write("another");
    std::fs::write(&marker, "").unwrap();
    std::fs::write(files.0.join("app/local/out"), "it says another").unwrap();
    let node = machine.start(&server).await;
    wait_for(&server, "a second run", runs_as(1)).await;
    assert!(!marker.exists(), "the next agent would restart the task again");
    node.stop().await;
}

#[tokio::test]
async fn a_restarted_task_gets_new_templates_only_with_render_templates() {
    for (render_templates, expected) in [(true, "it says one"), (false, "changed by the task")] {
        let server = Server::start().await;
        let machine = Machine::new();
        let files = Files::new(&machine, "one");
        let node = machine.start(&server).await;
        let mut alloc = with(template("restart"), json!({}));
        let group = &mut Arc::make_mut(&mut alloc.job).task_groups[0];
        group.restart_policy.as_mut().unwrap().render_templates = Some(render_templates);
        server.put(alloc).await;
        server.wait_status(alloc_id(1), ClientStatus::Running).await;
        std::fs::write(files.0.join("app/local/out"), "changed by the task").unwrap();
        node.handle.restart(alloc_id(1), RestartTarget::Running).await.unwrap();
        wait_for(&server, "a second run", runs_as(1)).await;
        assert_eq!(files.out(), expected);
        node.stop().await;
    }
}
