//! HTTP responses that master and agent share: media types, event streams, and the JSON of Apache Mesos.

pub mod calls;
pub mod classic;
pub mod files;
pub mod json;
mod media;
mod stream;
mod version;

pub use media::{Media, accepts};
pub use stream::EventStream;
pub use version::{API_LEVEL, version_document, write_version};
