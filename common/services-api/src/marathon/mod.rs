//! Apps and groups in [Marathon's format](https://mesosphere.github.io/marathon/api-console/index.html).

pub mod definition;
mod files;
pub mod groups;
pub mod responses;

pub use definition::{App, IgnoredField, read};
pub use files::{DocumentError, apps_in, groups_in, ignored_fields};
