//! What the agent and the executors that are built into its binary agree on.

/// Tells a built-in executor the port on which its agent can reach it. `LIBPROCESS_PORT` belongs to its task.
pub const EXECUTOR_PORT_VARIABLE: &str = "MESOS_EXECUTOR_PORT";

/// The command of the batch queue's executor.
pub const BATCH_WORKER_COMMAND: &str = "mesos-batch-worker";

/// The programs with which a container copies a volume. They are part of the agent, so an image needs no `tar`.
pub mod volume {
    /// Where they find the volume, relative to the working directory.
    pub const DIRECTORY: &str = "mesos-volume";
    /// Keeps the container running for the others. It exits 20 s after a copy ends, or after 5 minutes if none starts.
    pub const HOLD: &str = "mesos-volume-hold";
    /// Writes the volume to stdout as a tar archive.
    pub const EXPORT: &str = "mesos-volume-export";
    /// Fills an empty volume from the tar archive on stdin.
    pub const IMPORT: &str = "mesos-volume-import";
}

/// The program of an exec session that connects its stdin and stdout to a TCP port of the container's loopback address. The port
/// is its only argument.
pub const CONNECT: &str = "mesos-connect";

/// The program of an exec session that runs the task's own command. See
/// [`ProcessOptions::awaits_session`](crate::process_options::ProcessOptions::awaits_session).
pub const OWN_COMMAND: &str = "mesos-own-command";

/// The principal of the batch queue. No account can have this name.
pub const BATCH_PRINCIPAL: &str = "jobs";

/// The variable that gives a batch worker the digest of its image.
pub const DIGEST_VARIABLE: &str = "MESOS_IMAGE_DIGEST";

/// The variable that tells a batch worker why its image may not be the current version of the tag.
pub const IMAGE_WARNING_VARIABLE: &str = "MESOS_IMAGE_WARNING";

/// The variable that gives a batch worker the path of the file in which its cgroup counts `oom_kill`.
pub const OOM_EVENTS_VARIABLE: &str = "MESOS_OOM_EVENTS";

/// The variable in which an agent without the devices cgroup names a container's GPUs, as in `CUDA_VISIBLE_DEVICES`.
pub const GPUS_VARIABLE: &str = "MESOS_GPUS";
