//! Finds, signals and kills the processes of containers.

pub mod orphans;
pub mod process_tree;

use mesos_api::v1::ContainerId;
use nix::sys::signal::Signal;

pub use mesos_process_tree::Stat;

pub use self::process_tree::ProcessTrees;

/// Tracks the processes of containers. A container consists of the processes that the agent started for it and all
/// their descendants, even if they change their parent, session or environment.
///
/// Every method may block.
pub trait Tracker: Send + Sync + 'static {
    /// Adds a process that the agent has just spawned for the container. The caller reaps it. The process
    /// must stay in the agent's session until it is added.
    fn add(&self, container: &ContainerId, pid: u32);

    /// Adds the logger that the agent has just spawned for the container. The logger is not one of the
    /// container's processes and receives no signals. [`Tracker::kill_and_wait`] waits for it to flush the output, and
    /// reaps it.
    fn add_logger(&self, container: &ContainerId, pid: u32);

    /// Adds the first process of a container from a previous agent run. Returns false if the process has
    /// exited.
    fn adopt(&self, container: &ContainerId, pid: u32) -> bool;

    /// Stops tracking the container. Its processes keep running.
    fn leave(&self, container: &ContainerId);

    /// Forgets a process that exited before its container and has been reaped, because its pid may be reused.
    fn collected(&self, container: &ContainerId, pid: u32);

    /// Returns the pids of the container's processes.
    fn processes(&self, container: &ContainerId) -> Vec<u32>;

    /// Sends a signal to all of the container's processes. May miss processes that are forked concurrently.
    fn signal(&self, container: &ContainerId, signal: Signal);

    /// Kills all of the container's processes, including those forked concurrently.
    fn kill(&self, container: &ContainerId);

    /// Kills the container's remaining processes and waits until they are gone. Returns false if some survive
    /// many attempts.
    fn kill_and_wait(&self, container: &ContainerId) -> bool;
}
