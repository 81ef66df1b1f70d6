//! Compiles the master's built-in actors outside of its crate. So whatever they use, a user's actor can use too. It does nothing when run.

#![allow(dead_code, unused_imports, unreachable_pub, reason = "only compiled")]

use mesos_master::*;

#[path = "../src/backups.rs"]
mod backups;
#[path = "../src/identity/mod.rs"]
mod identity;
#[path = "../src/lists/mod.rs"]
mod lists;
#[path = "../src/membership.rs"]
mod membership;
#[path = "../src/program_relay.rs"]
mod program_relay;
#[path = "../src/relay/mod.rs"]
mod relay;
#[path = "../src/self_check.rs"]
mod self_check;
#[path = "../src/service_table/mod.rs"]
mod service_table;

// Their helpers, which have no state.
#[path = "../src/admin_address.rs"]
mod admin_address;
#[path = "../src/endpoints.rs"]
mod endpoints;
#[path = "../src/owner.rs"]
mod owner;
#[path = "../src/redirect.rs"]
mod redirect;
#[path = "../src/stored_services.rs"]
mod stored_services;
#[path = "../src/team_store.rs"]
mod team_store;

fn main() {}
