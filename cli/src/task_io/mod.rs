//! Commands that access tasks: their output, files and terminals.

pub(crate) mod output;
pub(crate) mod sandbox;
pub(crate) mod session;

pub(crate) use output::{Output, StartAt, TASK_OUTPUT_FILES, read_tail};
pub(crate) use sandbox::{Sandbox, Task};
pub(crate) use session::{SessionOptions, exec_session};
