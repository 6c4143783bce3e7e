//! A volume with one writer among nodes that fall silent, leaders that crash, and calls that are late, repeated or lost.
//!
//! State, duties and scheduler are the real ones. Nodes and the storage are modelled, and know what really happens.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::csi::calls::CsiFailure;
use orch_model::csi::{Attachment, AttachmentState, CsiAccess, CsiVolume, VolumeKey};
use orch_model::job::{ReschedulePolicy, TaskCsiPluginConfig};
use orch_model::node::{DrainDeadline, NodeStatus};
use orch_model::testing::{csi_request, csi_volume, job, node};
use orch_model::{AllocId, Allocation, Job, Nanos, StateIndex, Timestamp};
use orch_state::Command;
use orch_state::commands::{AdvanceAttachment, DrainRequest, StepOutcome};
use orch_state::csi_duties::Duty;
use proptest::prelude::*;

use crate::world::{World, node_id, number_of};

const NODES: u32 = 3;
const FORCE_AFTER: Nanos = Nanos::from_secs(30);
const STOP_AFTER: Nanos = Nanos::from_secs(20);

/// What keeps a silent node from writing.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Fence {
    Storage,
    Promise,
    None,
}

#[derive(Debug, Clone)]
enum Event {
    Update,
    /// An update adds `stop_on_client_after`, or removes it.
    Promise(bool),
    StopJob,
    Drain(u32),
    Undrain(u32),
    CutOff(u32),
    /// The servers have not noticed yet.
    FallsSilent(u32),
    Return(u32),
    TaskFails(u32),
    NodeActs(u32),
    Wait(i64),
    /// The leader sends the call of each duty.
    Send,
    /// A call arrives, in any order. Its answer is lost with the connection or the leader, or is committed at any time.
    Arrive {
        pick: usize,
        is_answered: bool,
    },
    Commit {
        pick: usize,
    },
    /// Nothing goes wrong for one round.
    Calm,
}

fn event() -> impl Strategy<Value = Event> {
    let node = || 1..=NODES;
    prop_oneof![
        2 => Just(Event::Update),
        2 => any::<bool>().prop_map(Event::Promise),
        1 => Just(Event::StopJob),
        2 => node().prop_map(Event::Drain),
        2 => node().prop_map(Event::Undrain),
        3 => node().prop_map(Event::CutOff),
        2 => node().prop_map(Event::FallsSilent),
        3 => node().prop_map(Event::Return),
        2 => node().prop_map(Event::TaskFails),
        4 => node().prop_map(Event::NodeActs),
        3 => (1..40_i64).prop_map(Event::Wait),
        6 => Just(Event::Send),
        6 => (any::<usize>(), any::<bool>()).prop_map(|(pick, is_answered)| Event::Arrive { pick, is_answered }),
        4 => any::<usize>().prop_map(|pick| Event::Commit { pick }),
        8 => Just(Event::Calm),
    ]
}

#[derive(Debug, Default)]
struct Machine {
    cut_off_at: Option<Timestamp>,
    /// The allocation that runs, and so writes unless the storage has taken the volume away.
    running: Option<AllocId>,
    /// Whether it stops that allocation when it is cut off, by the version that it has last heard of.
    has_promised: bool,
    /// Allocations that have ended here, and do not start again.
    ended: BTreeSet<AllocId>,
    /// The epoch of its mount.
    mounted: Option<StateIndex>,
    released: StateIndex,
}

struct Call {
    attachment: Arc<Attachment>,
    duty: Duty,
    seen: StateIndex,
}

struct Simulation {
    world: World,
    fence: Fence,
    job: Job,
    machines: BTreeMap<u32, Machine>,
    /// The nodes that the storage has attached the volume to.
    attached: BTreeSet<u32>,
    /// The newest call about each node that the controller's node has admitted.
    newest: BTreeMap<u32, StateIndex>,
    calls: Vec<Call>,
    answers: Vec<AdvanceAttachment>,
}

fn data() -> VolumeKey {
    VolumeKey::new(&"default".into(), "data")
}

fn take<T>(items: &mut Vec<T>, pick: usize) -> Option<T> {
    pick.checked_rem(items.len()).map(|position| items.remove(position))
}

impl Simulation {
    fn new(fence: Fence) -> Self {
        let mut world = World::new();
        let mut job = job("db", 1);
        (1..=NODES).for_each(|number| world.register_node(number, node(number).csi_plugin().description()));
        let needs_attaching = fence == Fence::Storage;
        world.put_csi_volume(CsiVolume { needs_attaching, ..csi_volume("data", CsiAccess::SingleNodeWriter) });
        // Only its word is needed here, and no allocation.
        let mut plugin = orch_model::testing::job("plugin", 0);
        let config = TaskCsiPluginConfig { id: "disks".into(), fences: Some(needs_attaching), ..Default::default() };
        plugin.task_groups[0].tasks[0].csi_plugin_config = Some(config);
        world.register(plugin);
        let group = &mut job.task_groups[0];
        group.volumes.insert("data".into(), csi_request("data", CsiAccess::SingleNodeWriter));
        group.ephemeral_disk.get_or_insert_default().sticky = true;
        group.reschedule_policy = Some(ReschedulePolicy {
            delay: Some(Nanos::from_secs(5)),
            unlimited: Some(true),
            ..ReschedulePolicy::default()
        });
        if fence == Fence::Promise {
            group.disconnect.get_or_insert_default().stop_on_client_after = Some(STOP_AFTER);
        }
        let machines = (1..=NODES).map(|number| (number, Machine::default())).collect();
        let attached = BTreeSet::new();
        let newest = BTreeMap::new();
        let mut simulation =
            Self { world, fence, job, machines, attached, newest, calls: Vec::new(), answers: Vec::new() };
        simulation.happen(&Event::Update);
        simulation
    }

    fn machine(&mut self, number: u32) -> &mut Machine {
        self.machines.get_mut(&number).unwrap()
    }

    fn happen(&mut self, event: &Event) {
        match *event {
            Event::Update => {
                self.job.task_groups[0].tasks[0].env.insert("BUILD".into(), self.world.state.last_index().to_string());
                self.world.register(self.job.clone());
            }
            Event::Promise(is_made) => {
                self.job.task_groups[0].disconnect.get_or_insert_default().stop_on_client_after =
                    is_made.then_some(STOP_AFTER);
                self.world.register(self.job.clone());
            }
            Event::StopJob => self.world.deregister(&self.job.key(), true),
            Event::Drain(number) => {
                let deadline = DrainDeadline::from_nanos(Nanos::from_secs(60));
                self.world.drain(number, Some(DrainRequest { deadline, ignore_system_jobs: false }));
            }
            Event::Undrain(number) => self.world.drain(number, None),
            Event::CutOff(number) | Event::FallsSilent(number) => {
                let now = self.world.now;
                self.machine(number).cut_off_at.get_or_insert(now);
                if matches!(event, Event::CutOff(_)) {
                    self.world.silence_node(number, NodeStatus::Down);
                }
            }
            Event::Return(number) => {
                self.machine(number).cut_off_at = None;
                self.world.return_node(number);
            }
            Event::TaskFails(number) => self.end_task(number),
            Event::NodeActs(number) => self.act(number),
            Event::Wait(seconds) => self.wait(Nanos::from_secs(seconds)),
            Event::Send => self.send(),
            Event::Arrive { pick, is_answered } => self.arrive(pick, is_answered),
            Event::Commit { pick } => self.commit(pick),
            Event::Calm => self.calm_round(),
        }
        self.world.step_drains();
        self.world.blocked().iter().for_each(|eval| drop(self.world.process(eval)));
        self.world.settle();
        let writers = self.writers();
        assert!(writers.len() <= 1 && self.attached.len() <= 1, "writers {writers:?}, attached to {:?}", self.attached);
    }

    fn writers(&self) -> Vec<u32> {
        let running = self.machines.iter().filter(|(_, machine)| machine.running.is_some()).map(|(number, _)| *number);
        running.filter(|number| self.fence != Fence::Storage || self.attached.contains(number)).collect()
    }

    fn end_task(&mut self, number: u32) {
        let machine = self.machine(number);
        machine.ended.extend(machine.running.take());
    }

    fn wait(&mut self, time: Nanos) {
        self.world.wait(time);
        for number in 1..=NODES {
            let is_overdue = self.machines[&number].cut_off_at.is_some_and(|at| at.plus(STOP_AFTER) <= self.world.now);
            if self.machines[&number].has_promised && is_overdue {
                self.end_task(number);
            }
        }
    }

    /// A node that reaches the servers stops, reports, mounts and starts.
    fn act(&mut self, number: u32) {
        let allocs: Vec<_> = self.world.state.allocs_of_node(&node_id(number)).cloned().collect();
        for alloc in allocs.iter().filter(|_| self.machines[&number].cut_off_at.is_none()).collect::<Vec<_>>() {
            if alloc.is_terminal() && self.machines[&number].running == Some(alloc.id) {
                self.end_task(number);
            }
            if alloc.is_client_terminal() {
                continue;
            } else if alloc.is_terminal() {
                self.world.report(alloc, ClientStatus::Complete);
            } else if self.machines[&number].ended.contains(&alloc.id) {
                self.world.report(alloc, ClientStatus::Failed);
            } else {
                self.start(number, alloc);
            }
        }
    }

    fn start(&mut self, number: u32, alloc: &Allocation) {
        let attachment = self.world.state.attachment(&data(), alloc.node_id);
        let Some(epoch) = attachment
            .filter(|attachment| attachment.state == AttachmentState::Attached)
            .map(|attachment| attachment.epoch)
        else {
            return;
        };
        assert!(self.fence != Fence::Storage || self.attached.contains(&number), "node {number} has no disk to mount");
        let machine = self.machine(number);
        if machine.running.is_none() && epoch > machine.released {
            (machine.running, machine.mounted) = (Some(alloc.id), Some(epoch));
            self.world.report(alloc, ClientStatus::Running);
        }
        if self.machines[&number].running == Some(alloc.id) {
            self.machine(number).has_promised = alloc.task_group().unwrap().offline_limit().is_some();
        }
    }

    fn send(&mut self) {
        let state = &self.world.state;
        let now = self.world.now;
        self.calls.extend(state.moving_attachments().filter_map(|attachment| {
            Some(Call {
                attachment: Arc::clone(attachment),
                duty: state.duty(attachment, now, FORCE_AFTER)?,
                seen: state.last_index(),
            })
        }));
    }

    fn arrive(&mut self, pick: usize, is_answered: bool) {
        let Some(call) = take(&mut self.calls, pick) else { return };
        let outcome = self.carry_out(&call);
        let outcome = if is_answered { outcome } else { StepOutcome::Failed(CsiFailure::undecided("no answer")) };
        self.answers.push(AdvanceAttachment::new(&call.attachment, outcome));
    }

    fn carry_out(&mut self, Call { attachment, duty, seen }: &Call) -> StepOutcome {
        let number = number_of(&attachment.node_id);
        let failed = |why: &str| StepOutcome::Failed(CsiFailure::undecided(why));
        match duty {
            Duty::Fence => return StepOutcome::Fenced { away_since: attachment.away_since },
            Duty::Release if self.machines[&number].cut_off_at.is_some() => return failed("unreachable"),
            Duty::Release => {
                let machine = self.machine(number);
                machine.released = machine.released.max(attachment.epoch);
                if machine.running.is_some() && machine.mounted <= Some(attachment.epoch) {
                    return failed("still used");
                }
            }
            Duty::Attach | Duty::Detach if self.newest.get(&number) > Some(seen) => return failed("overtaken"),
            Duty::Attach | Duty::Detach => {
                self.newest.insert(number, *seen);
                self.attached.remove(&number);
                self.attached.extend((*duty == Duty::Attach).then_some(number));
            }
        }
        StepOutcome::Done { publish_context: Some([].into()) }
    }

    fn commit(&mut self, pick: usize) {
        if let Some(answer) = take(&mut self.answers, pick) {
            self.world.apply(Command::AdvanceAttachment(answer.into()));
        }
    }

    /// Older calls and answers stay on their way.
    fn calm_round(&mut self) {
        let late = self.calls.len();
        self.send();
        while self.calls.len() > late {
            self.arrive(late, true);
            self.commit(self.answers.len() - 1);
        }
        (1..=NODES).for_each(|number| self.act(number));
    }

    fn come_to_rest(&mut self) {
        for _ in 0..4 {
            [Event::Wait(60), Event::Calm, Event::Calm, Event::Calm].iter().for_each(|event| self.happen(event));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 2, ..ProptestConfig::default() })]

    #[test]
    fn a_volume_never_has_two_writers_and_recovers_when_faults_end(
        fence in prop::sample::select(&[Fence::Storage, Fence::Promise, Fence::None][..]),
        events in prop::collection::vec(event(), 20..120),
    ) {
        let mut simulation = Simulation::new(fence);
        let healing = (1..=NODES).flat_map(|number| [Event::Return(number), Event::Undrain(number)]);
        events.into_iter().chain(healing).chain([Event::Update]).for_each(|event| simulation.happen(&event));
        simulation.come_to_rest();
        prop_assert_eq!(simulation.writers().len(), 1);

        simulation.happen(&Event::StopJob);
        simulation.come_to_rest();
        while !simulation.calls.is_empty() || !simulation.answers.is_empty() {
            simulation.happen(&Event::Arrive { pick: 0, is_answered: true });
            simulation.happen(&Event::Commit { pick: 0 });
        }
        prop_assert_eq!((simulation.world.state.attachments_of(&data()).count(), simulation.attached.len()), (0, 0));
    }
}

#[test]
fn the_volume_of_a_node_that_never_returns_moves_only_behind_a_fence() {
    for (fence, moves) in [(Fence::Storage, true), (Fence::Promise, true), (Fence::None, false)] {
        let mut simulation = Simulation::new(fence);
        simulation.come_to_rest();
        let first = simulation.writers();
        simulation.happen(&Event::CutOff(first[0]));
        simulation.come_to_rest();
        assert_eq!((simulation.writers().len(), simulation.writers() != first), (1, moves), "{fence:?}");
    }
}

#[test]
fn a_promise_is_a_fence_only_once_the_node_has_heard_of_it() {
    for has_heard in [false, true] {
        let mut simulation = Simulation::new(Fence::None);
        simulation.come_to_rest();
        let first = simulation.writers();
        if !has_heard {
            simulation.happen(&Event::FallsSilent(first[0]));
        }
        [Event::Promise(true), Event::Calm, Event::Calm, Event::Calm].iter().for_each(|event| simulation.happen(event));
        assert_eq!(simulation.writers(), first);
        simulation.happen(&Event::CutOff(first[0]));
        simulation.come_to_rest();
        assert_eq!((simulation.writers().len(), simulation.writers() != first), (1, has_heard));
    }
}

#[test]
fn a_shorter_promise_moves_the_volume_sooner() {
    let mut simulation = Simulation::new(Fence::None);
    simulation.job.task_groups[0].disconnect.get_or_insert_default().stop_on_client_after =
        Some(Nanos::from_secs(3600));
    for change in [Event::Update, Event::Promise(true)] {
        simulation.happen(&change);
        simulation.come_to_rest();
    }
    let first = simulation.writers();
    simulation.happen(&Event::CutOff(first[0]));
    simulation.come_to_rest();
    assert_eq!((simulation.writers().len(), simulation.writers() != first), (1, true));
}
