//! Stops the attempts that the master has [preempted](mesos_api::preemptible), on all their nodes.

use mesos_api::Timestamp;
use mesos_api::v1::TaskStatus;
use mesos_batch_api::State;
use mesos_batch_api::protocol::Outcome;

use super::slot::{SlotId, Stop};
use super::{Queue, validate};

impl Queue {
    /// Handles a status update with `REASON_CONTAINER_PREEMPTED`. Idempotent.
    pub(super) fn preempt(&mut self, id: SlotId, status: &TaskStatus, now: Timestamp) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        // An attempt that is already ending keeps its own cause.
        if slot.is_terminating() {
            return;
        }
        let message = validate::shorten(status.message(), validate::TEXT_MAX);
        slot.preempted_for =
            message.strip_prefix("Preempted").map_or(message.clone(), |rest| format!("preempted{rest}"));
        slot.is_reusable = false;
        let sequences = Vec::from_iter(slot.attempts.keys().copied());
        self.planner.leaves(id);
        self.stop(id, &sequences, Stop::Preempted, now);
    }
}

/// Returns whether the preemption has cut an attempt short. It may have ended just before, or not have started.
///
/// The main process can notice that its ranks have stopped before its own worker is told. Its exit status then says nothing.
pub(super) fn was_cut_short(outcomes: &[Outcome]) -> bool {
    match outcomes.first().map(|main| main.state) {
        None | Some(State::Pending) => false,
        Some(State::Completed) => outcomes.iter().any(|outcome| outcome.state == State::Preempted),
        Some(_) => true,
    }
}
