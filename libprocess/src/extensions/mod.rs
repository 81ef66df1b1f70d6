//! Methods of `Context` that are built on [`actor`](crate::actor), which calls none of them.

pub(crate) mod supervision;
mod tasks;
mod timing;
