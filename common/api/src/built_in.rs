//! What the agent and the executors that are built into its binary agree on.

/// Tells a built-in executor the port on which its agent can reach it. `LIBPROCESS_PORT` belongs to its task.
pub const EXECUTOR_PORT_VARIABLE: &str = "MESOS_EXECUTOR_PORT";

/// The command of the batch queue's executor.
pub const BATCH_WORKER_COMMAND: &str = "mesos-batch-worker";
