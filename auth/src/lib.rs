//! Who asks, and who may do what.
//!
//! | module | |
//! | --- | --- |
//! | [`Accounts`] | names with their secrets, as in `--credentials` |
//! | [`token`] | bearer tokens, of people and of executors |
//! | [`gate`] | lets HTTP clients in: the guard of a node |
//! | [`session`] | people who have signed in on the web page |
//! | [`limits`] | how many requests each of them may send |
//! | [`cram_md5`] | how agents and drivers prove who they are on Apache's wire |
//! | [`Acls`] | access control lists, as in `--acls` |
//! | [`extend`] | the same by code of a program |
//! | [`flags`] | the flags of masters and agents for all that |
//!
//! Everything here decides at once, without asking other processes: handlers can use it in the middle of an event.

pub mod access;
mod accounts;
mod acls;
pub mod cram_md5;
pub mod extend;
pub mod flags;
#[doc(hidden)]
pub mod fuzzing;
pub mod gate;
mod guesses;
pub mod limits;
mod rights;
pub mod session;
pub mod token;

pub use accounts::{Account, Accounts, InvalidAccounts};
pub use acls::{Acls, Action, InvalidAcls, Scope};
pub use gate::Gate;
pub use rights::Rights;
