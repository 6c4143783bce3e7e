//! The operations on one object, and the check that they are linearizable.

use std::fmt;
use std::marker::PhantomData;
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use porcupine_rs::CheckResult;

use super::models::Model;

/// Time for the search in one history. Without a verdict by then, the run fails.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// One request of a user.
#[derive(Debug, Clone)]
pub(super) struct Operation<M: Model> {
    pub(super) agent: IpAddr,
    /// From before the request until after the response or the error, since the start of the workload.
    pub(super) time: Range<Duration>,
    pub(super) input: M::Input,
    /// `None` if the outcome is unknown: after a timeout, a broken connection or a status of 5xx.
    pub(super) output: Option<M::Output>,
}

#[derive(Debug, Default)]
pub(super) struct History<M: Model> {
    pub(super) operations: Vec<Operation<M>>,
}

impl<M: Model> History<M> {
    pub(super) fn unknown_outcomes(&self) -> usize {
        self.operations.iter().filter(|operation| operation.output.is_none()).count()
    }

    /// Searches for an order of the operations that agrees with their times and with the model.
    pub(super) fn check(&self) -> CheckResult {
        let nanos = |time: Duration| i64::try_from(time.as_nanos()).expect("a run is shorter than centuries");
        let operations = self.operations.iter().map(|operation| porcupine_rs::Operation::<Checked<M>> {
            client_id: None,
            call_time: nanos(operation.time.start),
            // A write that its user has given up may apply at any later time. If it never does, the checker puts it
            // after all other operations, where it has no visible effect.
            return_time: if operation.output.is_some() { nanos(operation.time.end) } else { i64::MAX },
            op: operation.clone(),
            metadata: None,
        });
        porcupine_rs::check_operations_timeout(&operations.collect::<Vec<_>>(), CHECK_TIMEOUT)
    }
}

impl<M: Model> fmt::Display for History<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Operation { agent, time, input, output } in &self.operations {
            let output = output.map_or("unknown".into(), |output| format!("{output:?}"));
            writeln!(f, "{time:.4?} at {agent}: {input:?} -> {output}")?;
        }
        Ok(())
    }
}

/// Adapts a [`Model`] to the checker.
#[derive(Debug, Clone)]
struct Checked<M>(PhantomData<M>);

impl<M: Model> porcupine_rs::Model for Checked<M> {
    type State = M;
    type Op = Operation<M>;
    type Metadata = ();

    fn init() -> M {
        M::default()
    }

    fn step(state: &M, operation: &Operation<M>) -> (bool, M) {
        state.step(operation.input, operation.output).map_or_else(|| (false, state.clone()), |next| (true, next))
    }
}
