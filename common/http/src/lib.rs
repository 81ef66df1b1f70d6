//! HTTP code shared by the master and the agent: content negotiation, event streams, file access and Apache
//! Mesos's JSON formats.

pub mod calls;
pub mod classic;
pub mod files;
pub mod json;
mod media;
mod stream;
mod version;

pub use media::{DecodeBodyError, Media, accepts};
pub use stream::EventStream;
pub use version::{
    API_LEVEL, VERSION, agent_version, api_level_of, product_version_of, version_document, write_version,
};
