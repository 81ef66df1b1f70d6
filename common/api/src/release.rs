//! How the services scheduler gives up reservations and their volumes. Not part of Apache Mesos.
//!
//! In Apache Mesos that needs an offer, and an agent whose disk a volume has filled gets none. Here the scheduler repeats
//! a [`ReleaseRequest`] until the master answers [`Progress::Released`], so a lost message or a failover needs no repair.

use std::collections::BTreeMap;

use libprocess::{Ask, Message};
use serde::{Deserialize, Serialize};

use crate::resources::{Entry, Resources};
use crate::v1::offer::{Operation, operation};
use crate::v1::resource::ReservationInfo;

/// The key of the label that names a reservation's owner: an instance, or a named volume.
pub const OWNER: &str = "service_instance";

/// Returns the value of a resource's [`OWNER`] label.
pub fn owner_of(reservations: &[ReservationInfo]) -> Option<&str> {
    let labels = reservations.iter().flat_map(|it| &it.labels).flat_map(|it| &it.labels);
    labels.filter(|label| label.key == OWNER).find_map(|label| label.value.as_deref())
}

/// Asks the master to destroy the volumes of these owners and to unreserve their resources, once no task uses them.
#[derive(Debug, Clone, Default, Serialize, Deserialize, Message)]
#[message(name = "mesos.ReleaseRequest")]
pub struct ReleaseRequest {
    /// The framework whose permissions apply. An `ask` comes from a temporary address, which does not identify it.
    pub framework_id: String,
    /// By owner.
    pub reservations: BTreeMap<String, Reservation>,
}

/// Where an owner's resources are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The last known agent. Its machine may return with another ID.
    pub agent_id: String,
    /// Another role can have a reservation with the same label.
    pub role: String,
}

impl Ask for ReleaseRequest {
    type Reply = ReleaseStatus;

    fn reply_format() -> libprocess::ReplyFormat<ReleaseStatus> {
        libprocess::ReplyFormat::message()
    }
}

/// The progress of a [`ReleaseRequest`] by owner. It omits the owners whose agents are absent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Message)]
#[message(name = "mesos.ReleaseStatus")]
pub struct ReleaseStatus(pub BTreeMap<String, Progress>);

/// How far the release of one reservation is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The agent with this ID still has resources.
    Pending(String),
    /// The agent has confirmed that nothing is left.
    Released,
}

impl ReleaseRequest {
    /// Returns the next operation for each owner that has a part of `total`, the resources of one agent.
    pub fn operations(&self, total: &Resources) -> Vec<(String, Operation)> {
        let mut parts: BTreeMap<&str, Vec<Entry>> = BTreeMap::new();
        for entry in total.iter() {
            if let Some(owner) = owner_of(entry.reservations())
                && self.reservations.get(owner).is_some_and(|it| entry.reservation_role() == Some(&it.role))
            {
                parts.entry(owner).or_default().push(entry.clone());
            }
        }
        parts
            .into_iter()
            .map(|(owner, part)| (owner.to_owned(), next_operation(part.into_iter().collect())))
            .collect()
    }
}

/// A volume must be destroyed before its disk can be unreserved.
fn next_operation(reserved: Resources) -> Operation {
    let volumes = reserved.filter(Entry::is_persistent_volume).to_messages();
    if volumes.is_empty() {
        let unreserve = Some(operation::Unreserve { resources: reserved.to_messages() });
        return Operation {
            r#type: Some(operation::Type::Unreserve.into()),
            unreserve,
            ..Operation::default()
        };
    }
    let destroy = Some(operation::Destroy { volumes });
    Operation { r#type: Some(operation::Type::Destroy.into()), destroy, ..Operation::default() }
}
