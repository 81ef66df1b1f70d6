//! Scripted scenarios: sequences of events with the expected offers.

mod agents;
mod candidates;
mod frameworks;
mod maintenance;
mod minimums;
mod offer_filters;
mod operations;
mod quota;
mod recovery;
mod resources;
mod sort_order;
