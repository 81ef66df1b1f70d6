//! Response bodies of the master's `/views/*` endpoints. The master serializes these types and the CLI deserializes them.
//!
//! | endpoint | body |
//! | --- | --- |
//! | `/views/agents`, `tasks`, `frameworks`, `roles`, `offers` | a [`Page`] of [`AgentRow`], [`TaskRow`], [`FrameworkRow`], [`RoleRow`], [`OfferRow`] |
//! | `/views/machines`, `masters`, `problems`, `events` | a [`Page`] of [`MachineRow`], [`MasterRow`], [`ProblemRow`], [`EventRow`] |
//! | `/views/conditions` | a [`Page`] of [`ProblemRow`] |
//! | any of these with `?follow` | one [`PageUpdate`] per line |
//! | `/views/summary`, `/views/history` | [`Summary`], [`History`] |
//! | `/views/why` | [`why::WhyResponse`] |
//!
//! Timestamps are seconds since the Unix epoch. Memory and disk are in megabytes. A field that is `None` is omitted from the
//! JSON. The field names of a row are also the column names that the `filter` and `sort` parameters accept.
//!
//! Rows hold [`Cow`](std::borrow::Cow)s so that the master can borrow from its snapshot. Deserialized rows own their data.
//!
//! ```
//! use mesos_api::views::{MasterRow, Page};
//!
//! let body = r#"{"version":7,"total":1,"matching":1,"facets":[],"rows":[{"host":"m1:5050","state":"leader"}]}"#;
//! let page: Page<MasterRow<'static>> = serde_json::from_str(body)?;
//! assert_eq!(page.rows[0].state, "leader");
//! assert_eq!(serde_json::to_string(&page)?, body);
//! # Ok::<(), serde_json::Error>(())
//! ```

mod rows;
mod summary;
pub mod why;

use std::collections::BTreeMap;

pub use rows::{
    AgentRow, Amounts, EventRow, FrameworkRow, MachineRow, MasterRow, OfferRow, ProblemRow, RoleRow, TaskRow,
};
use serde::{Deserialize, Serialize};
pub use summary::{ClusterUsage, History, ResourceUsage, Summary};

/// The number of task events that `/views/events` retains.
pub const TASK_EVENTS_MAX: usize = 10_000;
/// The number of other events that `/views/events` retains.
pub const OTHER_EVENTS_MAX: usize = 1000;

/// One page of a filtered and sorted list, selected by the `from` and `rows` parameters.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "openapi", schemars(rename = "{R}Page"))]
pub struct Page<R> {
    /// Version of the cluster state that the page was read from. Only the master sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// Number of rows before filtering.
    pub total: usize,
    /// Number of rows that match the filter, on all pages.
    pub matching: usize,
    /// Suggested terms to narrow the filter.
    pub facets: Vec<Facet>,
    /// At most 1,000 rows.
    pub rows: Vec<R>,
}

/// A suggested filter term.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Facet {
    /// For example `state:running`.
    pub term: String,
    /// Number of rows that would match with this term added.
    pub rows: usize,
}

/// One line of a list that is streamed with `?follow`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct PageUpdate<R> {
    /// Number of rows that match the filter. Absent if `error` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matching: Option<usize>,
    /// The rows that changed since the previous line, by their zero-based position in the list.
    #[serde(default = "BTreeMap::new")]
    pub rows: BTreeMap<usize, R>,
    /// Why the query was rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
