//! The service table: the addresses of services, and how they reach masters and agents. Not part of Apache Mesos.
//!
//! ```text
//!                 TableUpdate                   TableUpdate
//! scheduler ───────────────────► leading ───────────────────► each agent's router ──► Backend
//!           ◄─────────────────── master  ◄───────────────────
//!                 TableStatus      ▲ │          RouterStatus
//!                     TableRequest │ ▼ TableUpdate
//!                          each master's DNS server
//! ```
//!
//! Each party has a [`VersionedTable`]. A receiver always tells which revision it has, and the sender answers with the
//! changes since then, so a lost message or a restart needs no other repair.
//!
//! # Invariants
//!
//! - An address is stored before the master learns of it. A new leader sends nothing until it has the
//!   scheduler's table.
//! - Only the masters' own scheduler, or an administrator's, writes the table. Each agent still checks the
//!   ports.
//! - Agents get no message while no service has a stack, a published port or extra hosts.

mod backend;
mod features;
mod ingress;
mod messages;
mod subnet;
mod table;
mod versioned;

pub use backend::{Backend, RouteFailure};
pub use features::{
    AgentFeatures, ClusterFeatures, Defect, Feature, OPTIONAL_LIMITS_LABEL, PORTABLE_MOUNTS_VARIABLE,
};
pub use ingress::{Routes, traefik_configuration};
pub use messages::{Refusal, RouterStatus, StaleIngress, TableRequest, TableStatus};
pub use subnet::{Subnet, SubnetError};
pub use table::{
    Instance, NAME_SERVERS_MAX, Port, Protocol, PublishedPort, Service, ServiceTable, StackMember, Target,
    TeamUsers, TunnelVersion, is_remote_address,
};
pub use versioned::{Revision, TableUpdate, VersionedTable};

/// The key of a `NetworkInfo` label. The agent starts such a container only once the table lists it, and gives it the
/// names and the overlay IP from the table. The label itself grants nothing.
pub const NAMES_LABEL: &str = "mesos.service-names";

/// The ID of the process on a master that relays the table.
pub const RELAY_ID: &str = "service-table";
