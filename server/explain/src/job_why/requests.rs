//! The limit on concurrent requests of tasks whose driver serves them.

use orch_api::why::ReasonCode;
use orch_model::Timestamp;
use orch_model::allocation::TaskRunState;

use super::group::Group;
use crate::reasons::{Reasons, Weight};
use crate::wording::count;

impl Group<'_> {
    pub(super) fn add_request_limits(&self, reasons: &mut Reasons) {
        for task in self.spec.tasks.iter().filter(|task| task.is_wasm()) {
            let limits = self.allocs.iter().filter(|alloc| !alloc.is_terminal()).filter_map(|alloc| {
                let index = alloc.task_group()?.tasks.iter().position(|known| known.name == task.name)?;
                let state = alloc.tasks.get(index).filter(|state| state.state == TaskRunState::Running)?;
                Some(usize::from(state.request_limit)).filter(|limit| *limit > 0)
            });
            if let Some(lowest) = limits.min() {
                let text = format!(
                    "Task {:?} serves {} at a time, as its max_concurrency and its memory allow; further ones wait",
                    task.name,
                    count(lowest, "request")
                );
                reasons.add(Weight::Normal, ReasonCode::RequestLimit, text, Timestamp::NONE);
            }
        }
    }
}
