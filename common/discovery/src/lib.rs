//! The service table: the addresses of services, and how they reach masters and agents. Not part of Apache Mesos.

mod backend;
mod subnet;
mod table;

pub use backend::{Backend, RouteFailure};
pub use subnet::{Subnet, SubnetError};
pub use table::{Instance, Port, Protocol, PublishedPort, Service, ServiceTable, StackMember, Target};
