//! Backpressure limits for agents and drivers that wait on a master.

/// Backpressure limits for agents and drivers that wait on a master. A client over a limit is told to retry
/// later, or gets no reply.
///
/// The defaults suit any cluster. Tests use smaller values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// Maximum number of agents queued for reregistration. The default is about three seconds of work, and
    /// more agents than most clusters have.
    pub reregistering_agents: usize,
    /// Maximum total size in bytes of the queued reregistration messages.
    pub reregistering_bytes: usize,
    /// Maximum number of agents and drivers that watch for leader changes. The default exceeds the size of
    /// the largest cluster.
    pub watchers: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Bounds { reregistering_agents: 64 << 10, reregistering_bytes: 160 << 20, watchers: 200_000 }
    }
}
