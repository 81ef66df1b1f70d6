//! Which task states are final.

use crate::v1::TaskState;

impl TaskState {
    /// Whether a task in this state has ended and will not change any more.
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
