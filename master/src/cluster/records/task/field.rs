//! Field numbers of `Task`, and of `TaskStatus` for `STATUS_STATE` and `TIMESTAMP`.

pub(super) const TASK_ID: u32 = 2;
pub(super) const FRAMEWORK_ID: u32 = 3;
pub(super) const EXECUTOR_ID: u32 = 4;
pub(super) const AGENT_ID: u32 = 5;
pub(super) const STATE: u32 = 6;
pub(super) const RESOURCES: u32 = 7;
pub(super) const STATUSES: u32 = 8;
pub(super) const STATUS_UPDATE_STATE: u32 = 9;
pub(super) const STATUS_UPDATE_UUID: u32 = 10;

pub(super) const STATUS_STATE: u32 = 2;
pub(super) const TIMESTAMP: u32 = 6;
