//! The time that the leader takes to find that 10,000 healthy jobs have no problem, without routes and with one each.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "benchmark")]

use std::sync::Arc;
use std::time::Instant;

use orch_model::allocation::{
    AllocServices, AllocUpdate, ClientStatus, ServiceKey, ServiceReport, ServiceStatus, TaskRunState, TaskState,
};
use orch_model::job::Service;
use orch_model::seed::Seed;
use orch_model::service::ENTRY_POINTS_ATTRIBUTE;
use orch_model::{EvalId, RaftId, Timestamp, testing};
use orch_scheduler::{Memo, Overlay, Request, schedule};
use orch_state::commands::{ApplyPlans, RaiseVersion, RegisterJob, RegisterNode, UpdateAllocs};
use orch_state::{Command, Entry, RULES, State};

const JOBS: u64 = 10_000;
const NODES: u32 = 300;
const NOW: Timestamp = Timestamp(1_000_000_000);

fn apply(state: &mut State, command: Command) {
    let index = state.last_index().0 + 1;
    orch_state::apply(state, index, &Entry::new(RULES, NOW, command));
}

fn run_job(state: &mut State, memo: &mut Memo, number: u64, has_route: bool) {
    let name = format!("job-{number}");
    let rule = format!("traefik.http.routers.{name}.rule=Host(`{name}.test`)");
    let service = Service { name: name.clone(), tags: Vec::from_iter(has_route.then_some(rule)), ..Service::default() };
    let report =
        ServiceReport { key: ServiceKey::of(None, &service), status: ServiceStatus::Passing, ..Default::default() };
    let mut job = testing::job(&name, 1);
    job.task_groups[0].services = vec![service];
    let eval_id = EvalId::from_uuid(Seed::new(number).uuid());
    apply(state, Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))));

    let (eval, seed) = (state.eval(&eval_id).unwrap(), Seed::new(JOBS + number));
    let plan = schedule(Request { state, overlay: &Overlay::default(), eval, now: NOW, seed, memo }).plan;
    let (id, node) = (plan.placements[0].alloc_id, plan.placements[0].node_id);
    apply(state, Command::ApplyPlans(ApplyPlans { plans: vec![plan] }));

    let update = AllocUpdate {
        id,
        client_status: ClientStatus::Running,
        tasks: [TaskState { state: TaskRunState::Running, started_at: NOW, ..TaskState::default() }].into(),
        health: None,
        services: Some(Arc::new(AllocServices { services: vec![report], ..AllocServices::default() })),
    };
    apply(state, Command::UpdateAllocs(UpdateAllocs { updates: vec![(node, update)], seed: number }));
}

fn main() {
    for has_routes in [false, true] {
        let mut state = State::default();
        apply(&mut state, Command::RaiseVersion(RaiseVersion { version: RULES }));
        for number in 1..=NODES {
            let node = testing::node(number)
                .size(100_000, 100_000)
                .attribute(ENTRY_POINTS_ATTRIBUTE, "web=http://192.0.2.1:80");
            let (node_id, description) = (node.clone().build().id, Arc::new(node.description()));
            apply(&mut state, Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 1 }));
        }
        let mut memo = Memo::new();
        (0..JOBS).for_each(|number| run_job(&mut state, &mut memo, number, has_routes));

        let mut times = Vec::new();
        for _ in 0..9 {
            let began = Instant::now();
            let problems = orch_notify::survey(&state, NOW);
            times.push(began.elapsed());
            assert!(problems.iter().all(|alert| alert.kind == "NodeFull"), "{:?}", problems.first());
        }
        times.sort();
        println!("{JOBS} jobs, routes: {has_routes}: a survey takes {:.1?}", times[times.len() / 2]);
    }
}
