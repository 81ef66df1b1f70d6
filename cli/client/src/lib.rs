//! The commands that talk to a cluster: they parse flags, send requests, and present the answers.
//!
//! This crate has no master and no agent, and compiles for macOS. The binary `mesos-cli` has only these commands, and `mesos`
//! adds the daemons through an [`Extension`]. The public modules serve those two binaries, and are not a stable API.
//!
//! Each subcommand has a module in `commands/`, named as it is typed. `tasks` and `offers` are only lists, in
//! `lists/`.

// `println!` panics if stdout is closed or full. Use `output::outln!`.
#![cfg_attr(not(test), deny(clippy::print_stdout))]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "not a library for others")]

// Must come first: its macros apply only to the modules below it.
#[macro_use]
mod stderr;

pub mod args;
mod book;
pub mod change;
pub mod cli;
pub mod client;
mod command_path;
pub mod commands;
pub mod contexts;
pub mod discovery;
mod docker_login;
pub mod error;
pub mod flags;
mod gpu_usage;
pub mod http;
pub mod lists;
pub mod logging;
mod names;
pub mod output;
pub mod output_file;
mod parallel;
pub mod poll;
mod problems;
pub mod progress;
mod prompt;
pub mod queue;
pub mod quorum;
mod run;
pub mod signals;
pub mod submitter;
pub mod task_flags;
pub mod task_io;
pub mod tenancy;
pub mod terminal;
pub mod trust;
mod vacate;
mod volume_names;

pub use run::{Extension, main};
