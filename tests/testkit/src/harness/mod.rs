//! A [`Cluster`] has [`Machine`]s, on the loopback interface or on a [`Network`], and they run [`Daemon`]s.

mod builder;
mod certificates;
mod cluster;
mod commands;
mod daemon;
mod defaults;
pub mod emulated;
pub mod framework;
mod image;
mod local;
mod machine;
mod network;
mod people;
mod standalone;
mod stderr;

pub use builder::ClusterBuilder;
pub use certificates::OwnCertificates;
pub use cluster::Cluster;
pub use commands::*;
pub use daemon::Daemon;
pub use defaults::{shared_dir, task_user};
pub use image::TestImage;
pub use local::Local;
pub use machine::{Flags, Machine, Role};
pub use network::Network;
pub use people::{Person, TEAM};
pub use standalone::*;
