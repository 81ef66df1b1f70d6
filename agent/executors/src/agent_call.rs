//! Calls of the agent API as libprocess messages, for the default executor.

use libprocess::Message;
use serde::{Deserialize, Serialize};

/// An agent API call sent by an executor as a libprocess message. The response echoes `id`.
#[derive(Debug, Clone, Serialize, Deserialize, Message)]
#[message(name = "mesos.agent.Ask", codec = libprocess::codec::bincode)]
pub struct AgentCall {
    /// Matches the response to its call.
    pub id: u64,
    /// An encoded `mesos.v1.agent.Call`. Protobuf is used because executors may be older than the agent.
    pub call: Vec<u8>,
}

/// The response to an [`AgentCall`].
#[derive(Debug, Clone, Serialize, Deserialize, Message)]
#[message(name = "mesos.agent.Answer", codec = libprocess::codec::bincode)]
pub struct AgentCallResponse {
    /// Matches the response to its call.
    pub id: u64,
    /// An HTTP status code.
    pub status: u16,
    /// An encoded `mesos.v1.agent.Response`, or an error message.
    pub body: Vec<u8>,
}
