//! Rules 10: sources, and the jobs that they manage.

use orch_model::apps::{AppKey, Grant, NeededItems, Obstacle, Rendering, SyncRequest, WantedVolume};
use orch_model::gitops::SourceSettings;
use orch_model::mesh::{Intention, IntentionAction, MeshName};

use super::*;

fn rendering(id: &str) -> Arc<Rendering> {
    let callee = MeshName::new("default", id);
    Arc::new(Rendering {
        job: testing::job(id, 1),
        file: format!("prod/{id}.nomad.hcl"),
        text: "job {}".into(),
        format: "hcl2".into(),
        variables: "count = 1".into(),
        intentions: vec![Intention::new(IntentionAction::Allow, MeshName::new("default", "web"), callee)],
        volumes: vec![WantedVolume {
            name: "data".into(),
            definition: "{}".into(),
            neighbours: vec!["logs".into()],
            home: String::new(),
        }],
        needed_items: vec![NeededItems { path: "nomad/jobs".into(), keys: vec!["password".into()] }],
    })
}

/// `first` is the index of the first of them.
pub(super) fn commands(first: u64) -> Vec<Command> {
    let key = AppKey::of_source(&"default".into(), "shop");
    let change = |change| Command::ChangeSource(ChangeSource { key: key.clone(), change }.into());
    let step = |accepted, step| {
        let configured = StateIndex(first);
        let command =
            AdvanceApp { key: key.clone(), configured, accepted: StateIndex(accepted), requested: configured, step };
        Command::AdvanceApp(command.into())
    };
    let accept = |commit: &str, staged, renderings, removed| {
        AppStep::Accept(Acceptance {
            commit: commit.into(),
            staged,
            renderings,
            removed,
            warnings: vec!["warning".into()],
            ..Acceptance::default()
        })
    };
    let job = |id| testing::job(id, 1).key();
    let write = |id, eval| {
        let write = JobWrite::Register(RegisterJob::new(testing::job(id, 1), EvalId::from_uuid(uuid(eval))).into());
        AppStep::Write { job: job(id), seen: StateIndex(0), cause: WriteCause::Heal, write }
    };
    let settings = SourceSettings { url: "https://git.example.com/a".into(), prune: true, ..SourceSettings::default() };
    let grant = Some(Grant { policies: vec!["deploy".into()], is_of_operator: true, ..Grant::default() });
    let heir = AppKey { name: "heir".into(), ..key.clone() };
    let heir_settings = SourceSettings { url: "https://git.example.com/b".into(), ..SourceSettings::default() };
    let heir_step = |accepted, step| {
        let configured = StateIndex(first + 15);
        let command =
            AdvanceApp { key: heir.clone(), configured, accepted: StateIndex(accepted), requested: configured, step };
        Command::AdvanceApp(command.into())
    };
    let put_heir = SourceChange::Put { settings: heir_settings.into(), grant: None };
    let earlier = first + 2;
    let later = first + 8;
    vec![
        change(SourceChange::Put { settings: settings.canonical().unwrap().into(), grant }),
        step(0, AppStep::Stage { offset: 0, renderings: vec![rendering("gone"), rendering("orphan")] }),
        step(0, accept("1111", 2, vec![rendering("held")], Vec::new())),
        step(earlier, write("gone", 1001)),
        step(earlier, write("orphan", 1002)),
        step(earlier, AppStep::Complete { job: job("orphan") }),
        step(earlier, AppStep::Note { job: job("held"), obstacle: Obstacle::Wait("for a secret".into()) }),
        step(earlier, AppStep::Settle),
        step(earlier, accept("2222", 0, Vec::new(), vec![job("gone"), job("orphan")])),
        step(later, AppStep::Release { job: job("gone") }),
        step(later, AppStep::Report { commit: "3333".into(), error: "a mistake".into() }),
        step(later, AppStep::Stage { offset: 0, renderings: vec![rendering("staged")] }),
        change(SourceChange::Pause),
        change(SourceChange::Resume),
        change(SourceChange::Sync(SyncRequest { is_confirmed: true })),
        Command::ChangeSource(ChangeSource { key: heir.clone(), change: put_heir }.into()),
        heir_step(0, accept("4444", 0, vec![rendering("orphan")], Vec::new())),
        heir_step(first + 16, AppStep::Inherit { job: job("orphan") }),
    ]
}
