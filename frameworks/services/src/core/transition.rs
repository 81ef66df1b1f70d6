//! The changes to stacks that the scheduler is told about.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Timestamp;
use super::spec::Spec;
use crate::access::Audience;
use crate::spec::PathId;
use crate::stacks::Action;

/// The start or the end of a stack's latest revision, or the deletion of a service.
#[derive(Debug, Clone)]
pub(crate) enum Transition {
    Started {
        stack: PathId,
        request_id: String,
        version: Timestamp,
        changes: BTreeMap<PathId, Action>,
        audience: Audience,
    },
    Ended {
        stack: PathId,
        is_good: bool,
    },
    Deleted(Box<Deletion>),
}

/// The last spec of a deleted service.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Deletion {
    pub(crate) id: PathId,
    pub(crate) spec: Spec,
    /// The version of that spec, and the version that removed it.
    pub(crate) since: Timestamp,
    pub(crate) until: Timestamp,
    /// The service's first version.
    pub(crate) created: Timestamp,
}
