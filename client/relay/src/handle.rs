//! Access to the relay from the rest of the agent.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use orch_model::AllocId;
use orch_model::mesh::{CheckStep, MeshEdge, RendezvousOrder};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::messages::{Answer, Question};

/// The time that the graph of calls covers.
const WINDOW: Duration = Duration::from_secs(60);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
const QUEUE: usize = 256;

pub(crate) type OpenQuestion = (Question, oneshot::Sender<Answer>);

/// Cheap to clone. The [`Keeper`](crate::Keeper) has the other side.
#[derive(Debug, Clone, Default)]
pub struct RelayHandle(Arc<Mutex<HandleState>>);

#[derive(Debug, Default)]
struct HandleState {
    /// Closed or `None` while no relay runs.
    questions: Option<mpsc::Sender<OpenQuestion>>,
    /// Oldest first.
    recent: VecDeque<(Instant, MeshEdge)>,
}

impl RelayHandle {
    /// Tries a call from `alloc`, step by step.
    pub async fn check(&self, alloc: AllocId, host: String, port: u16) -> Result<Vec<CheckStep>, String> {
        self.ask(Question::Check { alloc, host, port }).await
    }

    /// Returns when the relay has dialled, or expects the token.
    pub async fn rendezvous(&self, order: RendezvousOrder) -> Result<(), String> {
        self.ask(Question::Rendezvous(order)).await.map(drop)
    }

    /// The calls of this node's allocations and ingress in the last minute.
    pub fn edges(&self) -> Vec<MeshEdge> {
        let state = self.0.lock();
        let mut sums: BTreeMap<_, MeshEdge> = BTreeMap::new();
        for (_, edge) in state.recent.iter().filter(|(at, _)| at.elapsed() < WINDOW) {
            sums.entry((&edge.source, &edge.destination))
                .and_modify(|sum| sum.add(edge))
                .or_insert_with(|| edge.clone());
        }
        sums.into_values().collect()
    }

    async fn ask(&self, question: Question) -> Answer {
        let questions = self.0.lock().questions.clone();
        let exchange = async {
            let (reply, answer) = oneshot::channel();
            questions?.send((question, reply)).await.ok()?;
            answer.await.ok()
        };
        let answer = timeout(ANSWER_TIMEOUT, exchange).await.map_err(|_| "the relay has not answered in time")?;
        answer.ok_or("no relay runs on the node")?
    }

    /// The questions from now on.
    pub(crate) fn take_questions(&self) -> mpsc::Receiver<OpenQuestion> {
        let (sender, receiver) = mpsc::channel(QUEUE);
        self.0.lock().questions = Some(sender);
        receiver
    }

    pub(crate) fn record(&self, edge: MeshEdge) {
        let recent = &mut self.0.lock().recent;
        while recent.pop_front_if(|(at, _)| at.elapsed() >= WINDOW).is_some() {}
        recent.push_back((Instant::now(), edge));
    }
}
