//! Validates messages from frameworks and agents. The counterpart in Apache Mesos is
//! `src/master/validation.cpp`.
//!
//! Each error states what is wrong and what is expected. The order of the checks is part of the interface,
//! because only the first failure is reported.

pub(crate) mod agent;
pub(crate) mod call;
pub(crate) mod container;
pub(crate) mod framework;
pub(crate) mod health;
pub(crate) mod limits;
pub(crate) mod offers;
pub(crate) mod task;
