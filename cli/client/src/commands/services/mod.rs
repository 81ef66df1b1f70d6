//! What the commands do with stacks and services.
//!
//! | module | purpose |
//! | --- | --- |
//! | `api` | scheduler API client |
//! | `define`, `policy`, `publish` | flags that define a service, and that control its upgrades |
//! | `apply` | shows the scheduler's plan of a change, and applies it |
//! | `follow`, `report` | wait for revisions, and report their progress and outcome |
//! | `show`, `history`, `schedule` | describe services, stacks and revisions |
//! | `why` | explains why a service is waiting |

pub(crate) mod api;
pub(crate) mod apply;
pub(crate) mod define;
pub(super) mod follow;
pub(super) mod history;
pub(crate) mod policy;
mod publish;
mod report;
mod schedule;
pub(super) mod show;
pub(crate) mod why;

pub(crate) use self::api::Services;
pub(crate) use self::apply::{DeploymentFlags, request};
