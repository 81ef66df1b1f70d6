//! Why a request for a view is rejected.

use libprocess::quoted;

use super::LISTS;
use super::filter::LENGTH_MAX;

/// An invalid view name or query parameter. HTTP clients receive it with status 400.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("there is no view `{}`; there are {}, summary and history", quoted(.view), LISTS.map(|(name, _)| name).join(", "))]
    UnknownView { view: String },
    #[error("`{name}` is `{}`, but must be a whole number from 0 to {max}", quoted(.value))]
    InvalidNumber { name: &'static str, value: String, max: usize },
    #[error("a filter may have {LENGTH_MAX} bytes, not {length}")]
    FilterTooLong { length: usize },
    /// A filter key is neither a column nor an attribute of any agent.
    #[error(
        "`{}:` is unknown; a filter has words, and {}:{}",
        quoted(.key),
        .columns.join(":, "),
        if *has_attributes { ", or an attribute of agents" } else { "" }
    )]
    UnknownFilterKey { key: String, columns: &'static [&'static str], has_attributes: bool },
    #[error("`{}` is not a valid state; expected one of {}", quoted(.state), .states.join(", "))]
    UnknownState { state: String, states: &'static [&'static str] },
    #[error("`{}` is not a column; sort by one of {}", quoted(.column), .columns.join(", "))]
    UnknownSortColumn { column: String, columns: &'static [&'static str] },
}
