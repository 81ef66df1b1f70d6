//! Finds, signals and kills the processes of containers.

pub(crate) mod leftovers;
pub(crate) mod process_tree;

use api::v1::ContainerId;
use nix::sys::signal::Signal;

pub(crate) use self::process_tree::ProcessTrees;
pub use self::process_tree::Stat;

/// Tracks the processes of containers. A container consists of the processes that the agent started for it and all
/// their descendants, even if they change their parent, session or environment.
///
/// Every method may block.
pub(crate) trait Tracker: Send + Sync + 'static {
    /// Adds a process that this program has just started for the container. The caller waits for its end. It must stay in
    /// this program's session until it is added.
    fn add(&self, container: &ContainerId, pid: u32);

    /// Adds the logger that this program has just started for the container. It is not one of the container's processes, and
    /// gets no signals. [`Tracker::end`] waits until it has written the last output, and reaps it.
    fn add_logger(&self, container: &ContainerId, pid: u32);

    /// Adds the first process of a container that an earlier agent has started. False if it has ended.
    fn adopt(&self, container: &ContainerId, pid: u32) -> bool;

    /// Forgets the container. Its processes go on.
    fn leave(&self, container: &ContainerId);

    /// A process that was started for the container has ended before the container, and was reaped. Another process may
    /// get its pid.
    fn collected(&self, container: &ContainerId, pid: u32);

    /// The processes of the container.
    fn processes(&self, container: &ContainerId) -> Vec<u32>;

    /// Sends a signal to all of them. Those that are forked meanwhile may be missed.
    fn signal(&self, container: &ContainerId, signal: Signal);

    /// Kills all of them, including those that are forked meanwhile.
    fn kill(&self, container: &ContainerId);

    /// Kills all remaining processes of the container, and waits until they are gone. Returns false if some are still
    /// there after many attempts.
    fn end(&self, container: &ContainerId) -> bool;
}
