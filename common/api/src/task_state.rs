//! Classifies task states as terminal or not.

use crate::v1::TaskState;

impl TaskState {
    /// Returns true if a task in this state has terminated, so that its state will not change again.
    pub fn is_terminal(self) -> bool {
        use TaskState::*;
        matches!(
            self,
            TaskFinished
                | TaskFailed
                | TaskKilled
                | TaskError
                | TaskLost
                | TaskDropped
                | TaskGone
                | TaskGoneByOperator
        )
    }
}
