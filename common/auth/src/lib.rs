//! Authentication and authorization for masters and agents.
//!
//! | Item | Purpose |
//! | --- | --- |
//! | [`Accounts`] | principals and secrets, from `--credentials` |
//! | [`directory`], [`Managed`] | the accounts, teams, nodes and secrets of a cluster from `mesos init` |
//! | [`AccountToken`], [`password`] | the credentials of the directory's accounts |
//! | [`token`] | bearer tokens for users and executors |
//! | [`peers`], [`grant`] | what a node's certificate allows, and narrow tokens for agents |
//! | [`authority`], [`keyring`] | the CA and the cluster keys, and their rotation |
//! | [`gate`] | the guard that checks each HTTP request |
//! | [`session`] | web UI login sessions |
//! | [`limits`] | per-principal rate limits |
//! | [`share`] | the limit of a team on a table that all teams share |
//! | [`cram_md5`] | authentication of agents and drivers over Apache's protocol |
//! | [`Acls`] | access control lists, from `--acls` |
//! | [`admission`] | the users and host privileges that a workload may have |
//! | [`audit`] | the audit log |
//! | [`extend`] | custom authenticators and authorizers |
//! | [`flags`] | the related master and agent flags |
//!
//! All decisions are synchronous and involve no other process, so a handler can make them in the middle of an
//! event.

// Some crate-private items are used only by the `server` modules.
#![cfg_attr(not(feature = "server"), allow(dead_code))]

#[cfg(feature = "server")]
pub mod access;
mod account_token;
mod accounts;
mod acls;
mod action;
pub mod admission;
#[cfg(feature = "server")]
pub mod audit;
#[cfg(feature = "server")]
pub mod authority;
pub mod cram_md5;
pub mod directory;
pub mod extend;
#[cfg(feature = "server")]
pub mod flags;
#[doc(hidden)]
pub mod fuzzing;
#[cfg(feature = "server")]
pub mod gate;
pub mod grant;
#[cfg(feature = "server")]
pub mod keyring;
pub mod limits;
mod managed;
#[cfg(feature = "server")]
pub mod password;
pub mod peers;
mod permissions;
mod privilege;
#[cfg(feature = "server")]
mod refusals;
#[cfg(feature = "server")]
mod secret_cipher;
pub mod share;
mod throttle;
pub mod token;

pub use account_token::AccountToken;
pub use accounts::{Account, Accounts, CredentialError, InvalidAccounts};
pub use acls::{AclEntryError, Acls, InvalidAcls, Scope};
pub use action::Action;
#[cfg(feature = "server")]
pub use gate::{AuthPolicy, session};
pub use managed::Managed;
pub use permissions::Permissions;
