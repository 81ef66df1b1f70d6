//! The endpoints of a managed cluster, which read and change its directory.

mod accounts;
mod login;
mod secrets;
mod teams;

mod certificates;
mod nodes;
mod rotation;
