#![doc = include_str!("../docs/extend.md")]

mod args;
mod cli;
mod client;
mod commands;
mod contexts;
mod extend;
mod flags;
mod http;
mod keys;
mod logging;
mod notify;
mod output;
mod profiler;
mod progress;
mod refusal;
mod run;
mod tls;

pub use agent::{Estimator, Isolator};
pub use allocator::Fairness;
pub use api::hooks::Hook;
pub use auth::Action;
pub use auth::extend::{Authenticator, Authorizer};
pub use extend::Mesos;
pub use {agent, api, libprocess, master};
