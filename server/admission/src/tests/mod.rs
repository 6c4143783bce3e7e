//! Tests of [`admit`], on a state that real commands have made.

use orch_acl::{Acl, Policy};
use orch_model::job::{Dependency, Multiregion, MultiregionRegion, TaskGroup, VolumeMount, VolumeRequest};
use orch_model::testing::job;
use orch_model::{ClusterId, EvalId, Job, Timestamp};
use orch_state::commands::{FormCluster, RegisterJob};
use orch_state::{Command, Entry, RULES, Reply, State, apply};

use crate::{AdmittedJob, Inputs, Permissions, Refusal, Settings, admit};

mod ingress_routes;
mod mesh;
mod permissions;
mod quotas;
mod risks;
mod second_writer;
mod upstreams;

const NOW: Timestamp = Timestamp(1_790_000_000_000_000_000);
const WRITER: &str = r#"namespace "default" { policy = "write" }"#;

struct Cluster {
    state: State,
    settings: Settings,
}

impl Cluster {
    /// A cluster whose oldest server knows these rules.
    fn new(rules: u16) -> Self {
        let settings =
            Settings { drivers: vec!["mock_driver", "agent_upgrade", "docker", "podman"], ..Settings::default() };
        let mut cluster = Self { state: State::default(), settings };
        cluster.write(Command::FormCluster(FormCluster { cluster_id: ClusterId::default(), version: rules }));
        cluster
    }

    fn write(&mut self, command: Command) {
        let index = self.state.last_index().0 + 1;
        let reply = apply(&mut self.state, index, &Entry::new(RULES, NOW, command)).reply;
        assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}");
    }

    /// Registers a job without admission.
    fn store(&mut self, job: Job) {
        let eval_id = self.next_eval_id();
        self.write(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))));
    }

    fn next_eval_id(&self) -> EvalId {
        format!("00000000-0000-0000-0000-{:012}", self.state.last_index().0).parse().unwrap()
    }

    fn admit_as(&self, submitter: &Acl, job: Job) -> Result<AdmittedJob, Refusal> {
        let permissions = Permissions { submitter, task_acl: None };
        admit(&Inputs { state: &self.state, permissions, settings: &self.settings, region: "global", now: NOW }, job)
    }

    fn errors(&self, job: Job) -> Vec<String> {
        match self.admit_as(&Acl::management(), job) {
            Ok(_) => Vec::new(),
            Err(Refusal::Invalid { report, .. }) => report.errors.iter().map(ToString::to_string).collect(),
            Err(Refusal::Denied(denial)) => panic!("{denial:?}"),
        }
    }

    fn warnings(&self, job: Job) -> String {
        self.admit_as(&Acl::management(), job).unwrap().report.warnings_text()
    }
}

fn acl(policy: &str) -> Acl {
    Acl::new([&Policy::parse("policy", policy).unwrap()])
}

fn with_volume(request: VolumeRequest) -> Job {
    let mut job = job("db", 1);
    job.task_groups[0].volumes.insert("data".into(), VolumeRequest { source: "data".into(), ..request });
    job
}

fn is_denied(policy: &str, job: Job) -> bool {
    matches!(Cluster::new(RULES).admit_as(&acl(policy), job), Err(Refusal::Denied(_)))
}

#[test]
fn an_admitted_job_is_registered_with_its_defaults() {
    let mut cluster = Cluster::new(RULES);
    cluster.settings.default_priority = 30;
    let submitted = Job { namespace: "".into(), priority: 0, ..job("web", 1) };
    let command = cluster.admit_as(&acl(WRITER), submitted).unwrap().into_command(cluster.next_eval_id());
    cluster.write(Command::RegisterJob(Box::new(command)));
    assert_eq!(cluster.state.job(&job("web", 1).key()).unwrap().priority, 30);
}

#[test]
fn the_submitter_needs_the_right_to_the_namespace_in_which_the_job_is_stored() {
    let all_but_default = r#"namespace "*" { policy = "write" }
        namespace "default" { policy = "read" }"#;
    assert!(is_denied(all_but_default, Job { namespace: "".into(), ..job("web", 1) }));
    assert!(is_denied(WRITER, Job { namespace: "apps".into(), ..job("web", 1) }));
}

#[test]
fn a_host_volume_needs_a_policy_for_the_way_in_which_it_is_mounted() {
    let reader = format!("{WRITER}\nhost_volume \"data\" {{ policy = \"read\" }}");
    let mut read_only = with_volume(VolumeRequest { read_only: true, ..VolumeRequest::default() });
    assert!(is_denied(WRITER, read_only.clone()));
    assert!(!is_denied(&reader, read_only.clone()));
    assert!(is_denied(&reader, with_volume(VolumeRequest::default())));

    read_only.task_groups[0].tasks[0].volume_mounts =
        vec![VolumeMount { volume: "data".into(), propagation_mode: "bidirectional".into(), ..VolumeMount::default() }];
    assert!(is_denied(&reader, read_only));
}

#[test]
fn a_denial_takes_precedence_over_errors_in_the_job() {
    let mut upgrade = job("upgrade", -1);
    upgrade.task_groups[0].tasks[0].driver = "agent_upgrade".into();
    assert!(is_denied(WRITER, upgrade.clone()));
    assert!(!Cluster::new(RULES).errors(upgrade).is_empty());
}

#[test]
fn errors_have_the_order_of_the_checks() {
    let regions = ["global", "east"].map(|name| MultiregionRegion { name: name.into(), ..Default::default() });
    let multiregion = Some(Multiregion { regions: regions.into(), ..Multiregion::default() });
    let job = Job { priority: 101, multiregion, namespace: "apps".into(), node_pool: "big".into(), ..job("web", 1) };
    let errors = Cluster::new(RULES).errors(job);
    let fields: Vec<_> = errors.iter().map(|error| error.split(':').next().unwrap()).collect();
    assert_eq!(fields, ["priority", "multiregion", "namespace", "node_pool"]);
}

#[test]
fn a_migration_that_shares_a_single_writer_volume_with_its_service_is_warned_of() {
    for (mode, is_warned) in [("single-node-single-writer", true), ("single-node-writer", false)] {
        let mut job = with_volume(VolumeRequest { access_mode: mode.into(), ..VolumeRequest::default() });
        let further = TaskGroup { name: "migrate".into(), ..job.task_groups[0].clone() };
        job.task_groups.push(further);
        job.task_groups[0].depends_on =
            vec![Dependency { group: "migrate".into(), condition: "started".into(), ..Dependency::default() }];
        assert_eq!(Cluster::new(RULES).warnings(job).contains("waits for this volume"), is_warned);
    }
}
