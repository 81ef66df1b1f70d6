//! Commands that access tasks: their output, files and terminals.

pub(crate) mod output;
mod retry;
pub(crate) mod sandbox;
pub(crate) mod session;
mod times;

pub(crate) use output::{Output, StartAt, TASK_OUTPUT_FILES, read_tail};
pub(crate) use retry::retry_during_outage;
pub(crate) use sandbox::{Sandbox, Task};
pub(crate) use session::{Endpoint, RawModeGuard, SessionOptions, exec_session};
