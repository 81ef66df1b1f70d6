//! Lets the ranks of a step find each other, as MPI libraries expect of a process manager.
//!
//! Each node serves its own ranks: `pmi.rs` speaks to MPICH and its derivatives, and `pmix.rs` to Open MPI. Both pass what concerns
//! other nodes to a [`Member`]. The nodes are connected only to `srun`, whose [`Exchange`] collects and forwards.

mod exchange;
mod member;
mod pmi;
mod pmix;
mod pmix_library;

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;

use bytes::Bytes;
use mesos_batch_api::{Exit, Mpi};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

pub(super) use self::exchange::{Exchange, Failure};
use self::member::Member;

/// The ranks of a step, as one of its nodes sees them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct World {
    /// Which interfaces the ranks get.
    pub mpi: Mpi,
    /// Unique among the steps that have ever run on a node.
    pub name: String,
    /// The hostname of each node of the step.
    pub hosts: Vec<String>,
    /// For each rank, the index of its node in `hosts`.
    pub node_of_rank: Vec<usize>,
    /// The index of this node.
    pub node: usize,
}

impl World {
    fn ranks_on(&self, node: usize) -> impl Iterator<Item = u32> {
        (0..).zip(&self.node_of_rank).filter(move |(_, on)| **on == node).map(|(rank, _)| rank)
    }
}

/// Returns the variable that keeps Open MPI off the agent's own interfaces, unless the user has chosen its interfaces. These have the
/// same addresses on every node, so a rank that tries one reaches its own node, and hangs.
pub(super) fn exclusion_of_bridges(env: &[(String, String)]) -> Option<(String, String)> {
    let all = nix::ifaddrs::getifaddrs().ok()?;
    let with_ipv4 =
        all.filter(|interface| interface.address.is_some_and(|address| address.as_sockaddr_in().is_some()));
    exclusion_among(with_ipv4.map(|interface| interface.interface_name).collect(), env)
}

fn exclusion_among(interfaces: BTreeSet<String>, env: &[(String, String)]) -> Option<(String, String)> {
    const OWN_PREFIX: &str = "mesos";
    const VARIABLE: &str = "OMPI_MCA_btl_tcp_if_exclude";
    const OPEN_MPI_DEFAULT: &str = "127.0.0.1/8,sppp";
    if env.iter().any(|(name, _)| name == VARIABLE || name == "OMPI_MCA_btl_tcp_if_include") {
        return None;
    }
    let own = Vec::from_iter(interfaces.into_iter().filter(|name| name.starts_with(OWN_PREFIX)));
    (!own.is_empty()).then(|| (VARIABLE.to_owned(), format!("{OPEN_MPI_DEFAULT},{}", own.join(","))))
}

/// From a node to `srun`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum ToExchange {
    /// A rank has begun to look for the others, so the step is an MPI program.
    Joined,
    /// This rank has exited, although the others may wait for it.
    Left(u32),
    /// A rank wants all ranks killed.
    Abort { rank: u32, code: i32, message: String },
    /// Carries this node's part of a collective among `nodes`. Collectives with equal keys complete in order.
    Fence { key: String, nodes: Vec<usize> },
    /// Asks another node for the data of one of its ranks.
    Fetch { id: u64, node: usize, rank: u32 },
    /// Carries the answer to a [`FromExchange::Fetch`], or nothing if there is none.
    Fetched { id: u64, node: usize },
}

/// From `srun` to a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum FromExchange {
    /// Carries the parts of all nodes, one after another.
    Fenced { key: String },
    /// This node wants the data of `rank`.
    Fetch { id: u64, node: usize, rank: u32 },
    /// See [`ToExchange::Fetched`].
    Fetched { id: u64 },
}

/// What a rank needs in order to reach its node's servers.
#[derive(Default)]
pub(super) struct Access {
    pub(super) env: Vec<(String, String)>,
    /// The rank inherits it.
    pub(super) socket: Option<OwnedFd>,
}

/// The servers for one step on one node. Dropping it stops them.
pub(super) struct Servers {
    member: Arc<Member>,
    pmi: Option<Arc<pmi::Store>>,
    pmix: Option<pmix::Namespace>,
    connections: JoinSet<()>,
}

impl Servers {
    /// May block while `libpmix` is loaded. `directory` is for its files.
    pub(super) fn start(
        world: World,
        directory: &std::path::Path,
        to_exchange: mpsc::UnboundedSender<(ToExchange, Vec<u8>)>,
    ) -> io::Result<Servers> {
        let (mpi, n_ranks) = (world.mpi, world.node_of_rank.len());
        let member = Arc::new(Member::new(world, to_exchange));
        // Without a server, MPICH is a world of one, whereas Open MPI aborts.
        let needs_pmi = mpi == Mpi::Pmi || (mpi == Mpi::Any && n_ranks > 1);
        let pmix = match mpi {
            Mpi::Pmix => Some(pmix::Namespace::register(&member, directory)?),
            Mpi::Any => pmix::Namespace::register(&member, directory)
                .inspect_err(|error| tracing::info!("The step has no PMIx: {error}"))
                .ok(),
            Mpi::Pmi | Mpi::None => None,
        };
        let pmi = needs_pmi.then(|| Arc::new(pmi::Store::new(member.clone())));
        Ok(Servers { member, pmi, pmix, connections: JoinSet::new() })
    }

    /// Prepares for a rank that is about to start.
    pub(super) fn admit(&mut self, rank: u32) -> io::Result<Access> {
        let mut access = Access::default();
        if let Some(namespace) = &self.pmix {
            access.env = namespace.admit(rank)?;
        }
        if let Some(store) = &self.pmi {
            let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
            ours.set_nonblocking(true)?;
            self.connections.spawn(pmi::serve(store.clone(), rank, tokio::net::UnixStream::from_std(ours)?));
            let world = &self.member.world;
            let variables = [
                ("PMI_FD", theirs.as_raw_fd().to_string()),
                ("PMI_JOBID", world.name.clone()),
                ("PMI_RANK", rank.to_string()),
                ("PMI_SIZE", world.node_of_rank.len().to_string()),
            ];
            access.env.extend(variables.map(|(name, value)| (name.to_owned(), value)));
            access.socket = Some(theirs.into());
        }
        Ok(access)
    }

    pub(super) fn receive(&self, message: FromExchange, data: Bytes) {
        match (message, &self.pmix) {
            (FromExchange::Fenced { key }, _) => self.member.fenced(&key, data),
            (FromExchange::Fetched { id }, _) => self.member.fetched(id, data),
            (FromExchange::Fetch { id, node, rank }, Some(namespace)) => namespace.look_up(rank, id, node),
            (FromExchange::Fetch { id, node, .. }, None) => {
                self.member.send(ToExchange::Fetched { id, node }, Vec::new())
            }
        }
    }

    /// Returns whether the other ranks of an MPI program would wait forever for a rank that has ended so.
    pub(super) fn is_missed(&self, rank: u32, exit: &Exit) -> bool {
        self.member.is_missed(rank, exit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_mpi_avoids_all_interfaces_of_the_agent_unless_the_user_has_chosen() {
        let interfaces = || ["eth0", "lo", "mesosbrac1d0001", "mesossv3ef0f818"].map(str::to_owned).into();
        let (_, excluded) = exclusion_among(interfaces(), &[]).unwrap();
        assert_eq!(excluded, "127.0.0.1/8,sppp,mesosbrac1d0001,mesossv3ef0f818");
        let chosen = [("OMPI_MCA_btl_tcp_if_include".to_owned(), "eth0".to_owned())];
        assert_eq!(exclusion_among(interfaces(), &chosen), None);
    }
}
