//! Mesos protobuf messages, their JSON mapping, RecordIO, IDs and resource arithmetic.
//!
//! There is one set of message types, `mesos.v1`. Apache's older `mesos` package has the same field numbers
//! under `Slave` names. So the messages between nodes ([`internal`]) use v1 types too, and nothing is converted.
//!
//! `views` has the rows that the master serializes and the CLI deserializes.
//!
//! `Slave` occurs only in names that Apache Mesos defined: messages, JSON fields and endpoints.
//!
//! ```
//! use mesos_api::json;
//! use mesos_api::v1;
//! use mesos_api::wire;
//! use prost::Message;
//!
//! let filters: v1::Filters = json::from_slice(br#"{"refuse_seconds": "2.5"}"#)?;
//! assert_eq!(json::to_string(&filters), r#"{"refuse_seconds":2.5}"#);
//! assert_eq!(wire::decode::<v1::Filters>(&filters.encode_to_vec())?, filters);
//!
//! let error = wire::decode::<v1::TaskId>(b"").unwrap_err();
//! assert_eq!(error.to_string(), "Missing required fields: value");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod actors;
pub mod attributes;
pub mod batches;
pub mod built_in;
pub mod byte_size;
#[cfg(feature = "timestamp")]
pub mod clock;
pub mod duration;
pub mod empty_output;
pub mod error;
pub mod expiry;
pub mod file_tree;
pub mod filter;
pub mod flag;
pub mod gpus;
pub mod hooks;
pub mod ids;
pub mod image_name;
pub mod inspection;
pub mod json;
pub mod lease;
pub mod logs;
pub mod lost_output;
mod message;
pub mod names;
#[cfg(feature = "openapi")]
pub mod openapi;
pub mod parts;
#[cfg(feature = "pattern")]
pub mod pattern;
pub mod preemptible;
pub mod problems;
pub mod process_options;
pub mod pull_progress;
pub mod rates;
pub mod recordio;
pub mod release;
pub mod resources;
pub mod roles;
pub mod schema;
pub mod secrets;
pub mod shipping;
pub mod store;
mod task_state;
pub mod team_ids;
#[cfg(feature = "timestamp")]
mod timestamp;
pub mod usage;
pub mod vacate;
pub mod views;
pub mod wait_status;
pub mod wire;

#[allow(missing_docs, clippy::all, unreachable_pub)]
mod proto {
    include!(concat!(env!("OUT_DIR"), "/packages.rs"));
}

pub use proto::google::protobuf;
pub use proto::mesos::{internal, v1};
#[cfg(feature = "timestamp")]
pub use timestamp::Timestamp;

/// The `Call` of driver-based schedulers, the only message whose protobuf encoding differs from v1.
pub mod v0 {
    pub use super::proto::mesos::scheduler;
}

/// The agent's checkpointed registry of resource providers.
pub use proto::mesos::resource_provider::registry as resource_provider_registry;

/// The ID of the master process.
pub const MASTER_ID: &str = "master";
