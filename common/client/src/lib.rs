//! A typed, blocking client for the HTTP APIs of masters, agents and the service scheduler.
//!
//! [`Client`] talks to a cluster: it finds the leading master, follows redirects and waits through an election.
//! [`HttpClient`] talks to one address, and holds the TLS configuration and the credentials. Proxy environment variables are
//! ignored.
//!
//! ```no_run
//! use mesos_api::error::ErrorCode;
//! use mesos_api::v1::master::call;
//! use mesos_client::{Client, HttpClient};
//!
//! let http = HttpClient::new().with_authorization("Bearer eyJhbGciOi");
//! let client = Client::new(&"m1:5050,m2:5050,m3:5050".parse()?, http)?;
//!
//! let response = client.call(call::Type::GetAgents)?.into_response();
//! for agent in response.get_agents.unwrap_or_default().agents {
//!     println!("{}", agent.agent_info.hostname);
//! }
//!
//! match client.call(call::RemoveQuota { role: "eng".to_owned() }) {
//!     Ok(_) => println!("removed"),
//!     Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => println!("not authorized"),
//!     Err(error) => return Err(error.into()),
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod cluster;
mod error;
mod http;
mod operator;
mod pool;
pub mod queue;
mod socket;
mod url;
mod websocket;

pub use cluster::{Client, LineStream};
pub use error::{Error, NoLeader};
pub use http::{Body, Connection, HttpClient, Response};
pub use operator::{IntoCall, Reply};
pub use url::{percent_encode, with_query};
pub use websocket::{WebSocketMessage, WebSocketReceiver, WebSocketSender};
