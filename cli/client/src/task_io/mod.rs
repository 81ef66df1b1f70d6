//! Commands that access tasks: their output, files and terminals.

pub(crate) mod output;
pub(crate) mod sandbox;
pub mod session;
mod times;

pub use output::{Output, StartAt, TASK_OUTPUT_FILES, read_tail};
pub use sandbox::{Sandbox, Task};
pub use session::{Endpoint, RawModeGuard, SessionOptions, exec_session};
