//! Commands that work with the tasks of a cluster: their output, files and terminals.

pub(crate) mod attach;
pub(crate) mod cp;
pub(crate) mod exec;
pub(crate) mod files;
pub(crate) mod logs;
mod output;
mod sandbox;
mod talk;

pub(crate) use output::{Begin, OF_TASK, Output, end_of};
pub(crate) use sandbox::{Sandbox, Task};
pub(crate) use talk::{Wishes, talk};
