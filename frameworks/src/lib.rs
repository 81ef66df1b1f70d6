//! Drivers for schedulers and executors, and the example frameworks `pi` and `particles`.
//!
//! - [`driver`]: the traits `Scheduler` and `Executor`, and the actors behind them. Start reading here.
//! - [`pi`] and [`particles`]: two frameworks that compute. They share [`work`], which splits a job into tasks, and
//!   a ledger, which counts each result once.
//! - [`execute`]: runs tasks until they end. [`arrays`]: runs one command many times.
//! - [`services`] and [`jobs`]: keep things running, as daemons. [`host`] runs their schedulers.
//! - [`store`]: keeps the state of a framework with the masters; [`state`]: in ZooKeeper, for frameworks on a JVM.

pub mod arrays;
pub mod driver;
pub mod execute;
#[doc(hidden)]
pub mod fuzzing;
pub mod host;
pub mod jobs;
mod ledger;
pub mod particles;
pub mod pi;
#[doc(hidden)] // For the benches.
pub mod picture;
pub mod services;
pub mod state;
pub mod store;
pub mod work;

/// The user of this program. Tasks run as this user, too.
pub fn user() -> String {
    let uid = nix::unistd::geteuid();
    match nix::unistd::User::from_uid(uid) {
        Ok(Some(user)) => user.name,
        // The user has no name on this machine. Agents then report that they cannot switch to it.
        _ => uid.to_string(),
    }
}
