//! `orch kube` against a server without nodes: what it stores and submits. The manual's page runs its example.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::Context as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use orch_tests::cli::{self, Output};
use orch_tests::{Cluster, wait_for};

const APP: &str = r#"
{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {PASSWORD: hunter-VERSION}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  template:
    spec:
      containers: [{name: web, image: "web:VERSION", envFrom: [{secretRef: {name: db}}]}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: pre-upgrade}}
spec:
  template:
    spec: {restartPolicy: Never, containers: [{name: migrate, image: "web:1"}]}
"#;

const POLICY: &str =
    "---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed}, spec: {}}\n";

struct App {
    cluster: Cluster,
    file: PathBuf,
}

impl App {
    fn new(text: &str) -> Self {
        let cluster = Cluster::builder().servers(1).clients(0).start();
        let app = Self { file: cluster.dir().join("app.yaml"), cluster };
        app.write(text);
        app
    }

    fn write(&self, text: &str) {
        fs::write(&self.file, text).unwrap();
    }

    fn run(&self, verb: &[&str]) -> Output {
        self.cluster
            .cli()
            .run([&["kube"], verb, &["-app", "shop", "-prune", "-f", self.file.to_str().unwrap()]].concat())
    }

    /// The names of the jobs that it has submitted.
    #[track_caller]
    fn apply(&self) -> Vec<String> {
        let output = self.run(&["apply", "-d"]);
        assert_eq!(output.status, Some(0), "{output:?}");
        let names = output.stdout.lines().filter_map(|line| line.strip_prefix("Job ")?.strip_suffix(" submitted"));
        names.map(str::to_owned).collect()
    }

    fn show(&self, command: &[&str]) -> String {
        self.cluster.cli().ok(command)
    }
}

#[test]
fn an_app_is_installed_upgraded_pruned_and_deleted() {
    let app = App::new(&(APP.replace("VERSION", "1") + POLICY));
    assert_eq!(app.apply(), ["web"]);
    assert_eq!((app.apply().len(), app.run(&["diff"]).status), (0, Some(0)));
    assert!(app.show(&["job", "status", "web"]).contains("Deployment/web"));
    assert!(app.show(&["intention", "list"]).contains("job:web"));

    app.write(&APP.replace("VERSION", "2"));
    let diff = app.run(&["diff"]);
    assert!(diff.status == Some(1) && diff.stdout.contains("web:2") && !diff.stdout.contains("hunter"), "{diff:?}");
    assert_eq!(app.apply(), ["migrate", "web"]);
    assert!(!app.show(&["intention", "list"]).contains("job:web"));
    assert!(app.show(&["var", "get", "nomad/jobs/web"]).contains("hunter-2"));
    assert!(!app.show(&["job", "inspect", "web"]).contains("hunter"));

    app.show(&["kube", "delete", "-app", "shop"]);
    assert!(["/v1/jobs", "/v1/vars"].iter().all(|list| app.cluster.api().get(list).unwrap()[0].is_null()));
}

#[test]
fn a_password_that_a_chart_generates_is_kept_and_replaces_no_pod() {
    let app = App::new(&APP.replace("hunter-VERSION", "hunter-RANDOM").replace("VERSION", "1").replace(
        "  template:\n    spec:\n",
        "  template:\n    metadata: {annotations: {checksum/secret: sum-RANDOM}}\n    spec:\n",
    ));
    // Stands for Helm, with its process ID as the random value.
    let helm = app.cluster.dir().join("helm");
    fs::write(&helm, format!("#!/bin/sh\nexec /bin/sed s/RANDOM/$$/ '{}'\n", app.file.display())).unwrap();
    fs::set_permissions(&helm, fs::Permissions::from_mode(0o755)).unwrap();
    let run = |verb: &[&str]| {
        let mut command = app.cluster.cli().command([&["kube"], verb, &["-app", "shop", "-chart", "shop"]].concat());
        let output = cli::output(command.env("PATH", app.cluster.dir()));
        assert!(output.status == Some(0) && !format!("{output:?}").contains("hunter"), "{output:?}");
        output
    };
    assert!(run(&["apply", "-d"]).stdout.contains("Job web submitted"));
    let password = app.show(&["var", "get", "nomad/jobs/web"]);
    run(&["diff"]);
    let again = run(&["apply", "-d"]);
    assert!(again.stderr.contains("Secret/db keeps its stored PASSWORD"), "{again:?}");
    assert!(!again.stdout.contains("configured") && !again.stdout.contains("submitted"), "{again:?}");
    assert_eq!(app.show(&["var", "get", "nomad/jobs/web"]), password);
}

#[test]
fn commands_at_once_submit_each_job_once_and_the_next_restores_a_missing_job() {
    let app = App::new(&APP.replace("VERSION", "1").replace("pre-upgrade", "post-install"));
    let submitted =
        std::thread::scope(|scope| [(); 3].map(|()| scope.spawn(|| app.apply())).map(|apply| apply.join().unwrap()));
    assert_eq!(submitted.concat(), ["web", "migrate"]);
    app.show(&["job", "stop", "-purge", "-detach", "web"]);
    assert_eq!(app.apply(), ["web"]);
}

#[test]
fn no_later_command_changes_a_cron_job_behind_an_unfinished_hook() {
    const CRON_JOB: &str = "---\n{apiVersion: batch/v1, kind: CronJob, metadata: {name: dump}, spec: {schedule: '0 0 1 1 *', \
        jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: 'dump:VERSION'}]}}}}}}";
    let text = |version| (APP.to_owned() + CRON_JOB).replace("VERSION", version);
    let app = App::new(&text("1"));
    app.apply();
    app.write(&text("2"));
    // No node runs the hook, so this command waits until it is interrupted.
    let cli = app.cluster.cli();
    let mut command = cli.command(["kube", "apply", "-app", "shop", "-f", app.file.to_str().unwrap()]);
    let mut upgrade = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(upgrade.stdout.take().unwrap()).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.starts_with("Waiting for the hook")));
    kill(Pid::from_raw(upgrade.id().try_into().unwrap()), Signal::SIGINT).unwrap();
    upgrade.wait().unwrap();

    app.write("{apiVersion: v1, kind: ConfigMap, metadata: {name: unrelated}}");
    app.show(&["kube", "apply", "-d", "-f", app.file.to_str().unwrap()]);
    assert!(app.show(&["job", "inspect", "dump"]).contains("dump:1"));
}

#[test]
fn pods_whose_labels_change_keep_their_access_while_they_are_replaced() {
    let text = |label: &str, admitted: &str| {
        let workload = |name: &str, label: &str| {
            let template = format!(
                "{{metadata: {{labels: {{app: {label}}}}}, spec: {{containers: [{{name: a, image: {label}}}]}}}}"
            );
            format!(
                "---\n{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: {name}}}, spec: {{template: {template}}}}}\n"
            )
        };
        let rule = format!("{{from: [{{podSelector: {{matchLabels: {{app: {admitted}}}}}}}]}}");
        let spec = format!("spec: {{podSelector: {{matchLabels: {{app: db}}}}, ingress: [{rule}]}}");
        workload("db", "db") + &workload("web", label) + &POLICY.replace("spec: {}", &spec)
    };
    let app = App::new(&text("old", "old"));
    app.apply();
    for (admitted, has_access) in [("old", true), ("other", false)] {
        app.write(&text("new", admitted));
        app.apply();
        assert_eq!(app.show(&["intention", "list"]).contains("job:web"), has_access, "{admitted}");
    }
}

#[test]
fn pods_that_leave_a_policy_stay_guarded_while_they_are_replaced() {
    let text = |label: &str| {
        let pods =
            format!("{{metadata: {{labels: {{app: {label}}}}}, spec: {{containers: [{{name: a, image: {label}}}]}}}}");
        format!("{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: db}}, spec: {{template: {pods}}}}}\n")
            + &POLICY.replace("spec: {}", "spec: {podSelector: {matchLabels: {app: old}}}")
    };
    let app = App::new(&text("old"));
    app.apply();
    app.write(&text("new"));
    app.apply();
    assert!(app.show(&["intention", "list"]).contains("job:db"));
}

#[test]
fn a_second_claim_does_not_get_the_directory_of_the_first() {
    let cluster = Cluster::empty();
    let agent = cluster.dev();
    let directory = cluster.dir().display();
    let apply = |claim: &str| {
        let text = format!(
            "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: disk}}, \
               spec: {{hostPath: {{path: {directory}}}, claimRef: {{name: {claim}}}}}}}\n---\n\
             {{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {claim}}}, spec: {{storageClassName: ''}}}}\n---\n\
             {{apiVersion: v1, kind: Pod, metadata: {{name: {claim}}}, spec: {{nodeSelector: {{rack: none}}, \
               volumes: [{{name: data, persistentVolumeClaim: {{claimName: {claim}}}}}], \
               containers: [{{name: a, image: a, volumeMounts: [{{name: data, mountPath: /data}}]}}]}}}}"
        );
        agent.cli().run(["kube", "apply", "-d", "-f", cluster.write_job(&text).to_str().unwrap()])
    };
    let outputs = ["first", "second"].map(apply);
    assert!(outputs[0].status == Some(0) && outputs[1].stderr.contains("the volume \"first\""), "{outputs:?}");
}

#[test]
fn a_persistent_volume_goes_to_a_claim_of_one_namespace() {
    let claim = |namespace: &str| {
        format!(
            "---\n{{apiVersion: v1, kind: Namespace, metadata: {{name: {namespace}}}}}\n---\n\
             {{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data, namespace: {namespace}}}, spec: {{}}}}\n"
        )
    };
    let volume =
        "---\n{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk}, spec: {hostPath: {path: /disk}}}\n";
    let output = App::new(&(claim("a") + &claim("b") + volume)).run(&["apply", "-d"]);
    assert!(output.stderr.contains("would both get PersistentVolume/disk"), "{output:?}");
}

#[test]
fn an_unchanged_workload_with_a_problem_fails_the_command() {
    // Without a node, a DaemonSet has no deployment that the command could follow, and fail by.
    let app = App::new(&APP.replace("VERSION", "1").replace("kind: Deployment", "kind: DaemonSet"));
    assert_eq!(app.apply(), ["web"]);
    wait_for("the scheduler has found no node", super::SOON, || {
        let why = app.cluster.api().get("/v1/orch/job/web/why")?;
        (why["Health"] == "waiting").then_some(()).context(why)
    });
    let output = app.run(&["apply"]);
    assert!(output.status == Some(1) && output.stderr.contains("Job web is waiting: "), "{output:?}");
}
