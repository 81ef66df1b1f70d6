//! Why a request for a view is rejected.

use libprocess::quoted;
use mesos_api::filter::FilterError;

use super::LISTS;

/// An invalid view name or query parameter. HTTP clients receive it with status 400.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("there is no view `{}`; there are {}, summary and history", quoted(.view), LISTS.map(|(name, _)| name).join(", "))]
    UnknownView { view: String },
    #[error("`{name}` is `{}`, but must be a whole number from 0 to {max}", quoted(.value))]
    InvalidNumber { name: &'static str, value: String, max: usize },
    #[error(transparent)]
    Filter(#[from] FilterError),
    #[error("`{}` is not a valid state; expected one of {}", quoted(.state), .states.join(", "))]
    UnknownState { state: String, states: &'static [&'static str] },
}
