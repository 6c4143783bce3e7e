//! Rules 11: applications that commands submit.

use orch_model::apps::{AppKey, AppKind, Folder, Grant, Obstacle, Removal, Rendering, ServiceRendering, WantedVolume};
use orch_model::job::VolumeRequest;
use orch_model::load::ServiceName;
use orch_model::mesh::StandaloneService;
use orch_state::commands::{ServiceAction, ServiceStep};

use super::*;

fn rendering(id: &str) -> Arc<Rendering> {
    let mut job = testing::job(id, 1);
    let request = VolumeRequest { r#type: "host".into(), source: id.into(), ..VolumeRequest::default() };
    job.task_groups[0].volumes.insert("data".into(), request);
    let volume = WantedVolume { name: id.into(), definition: "{}".into(), neighbours: Vec::new(), home: "1".into() };
    Arc::new(Rendering { job, file: "compose.yaml".into(), volumes: vec![volume], ..Rendering::default() })
}

fn service(name: &str) -> Arc<ServiceRendering> {
    let (name, namespace) = (name.to_owned(), "default".to_owned());
    let service = StandaloneService { name, namespace, external: "example.test".into(), ..Default::default() };
    Arc::new(ServiceRendering { service, file: "compose.yaml".into(), intentions: Vec::new() })
}

fn service_step(name: &str, action: ServiceAction) -> AppStep {
    AppStep::Service(ServiceStep { name: ServiceName::new("default", name), seen: 0, action })
}

/// `first` is the index of the first of them.
pub(super) fn commands(first: u64) -> Vec<Command> {
    let key = AppKey::new(&"default".into(), AppKind::Compose, "store");
    let submit = |accepted, renderings, dropped, services| {
        let command = SubmitApp {
            key: key.clone(),
            accepted: StateIndex(accepted),
            grant: Grant { is_management: true, ..Grant::default() },
            author: None,
            submitter: None,
            subject: "compose up".into(),
            folder: Some(Folder { id: "7 0".into(), path: "/srv/store".into() }),
            renderings,
            dropped,
            removal: Removal::Purge,
            displaced: Vec::new(),
            replaced: None,
            enforced: Vec::new(),
            variables: Vec::new(),
            services,
            drifted_services: Vec::new(),
        };
        Command::SubmitApp(command.into())
    };
    let step = |accepted, step| {
        let (configured, accepted) = (StateIndex(first), StateIndex(accepted));
        Command::AdvanceApp(AdvanceApp { key: key.clone(), configured, accepted, requested: accepted, step }.into())
    };
    let job = |id| testing::job(id, 1).key();
    let write = |id, eval| {
        let write =
            JobWrite::Register(RegisterJob::new(rendering(id).job.clone(), EvalId::from_uuid(uuid(eval))).into());
        AppStep::Write { job: job(id), seen: StateIndex(0), cause: WriteCause::Commit, write }
    };
    let eval_id = EvalId::from_uuid(uuid(1103));
    let later = first + 3;
    vec![
        submit(0, vec![rendering("giver"), rendering("left")], Vec::new(), None),
        step(first, write("giver", 1101)),
        step(first, write("left", 1102)),
        submit(
            first,
            vec![rendering("taker")],
            vec![rendering("left")],
            Some(vec![service("mail"), service("refused")]),
        ),
        step(later, AppStep::Note { job: job("taker"), obstacle: Obstacle::Handover("for its giver".into()) }),
        step(
            later,
            AppStep::Yield { job: job("giver"), seen: StateIndex(first + 1), groups: vec!["web".into()], eval_id },
        ),
        step(later, AppStep::Release { job: job("left") }),
        step(later, service_step("mail", ServiceAction::Write)),
        step(later, service_step("refused", ServiceAction::Refuse("for its port".into()))),
    ]
}
