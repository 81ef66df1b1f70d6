//! What drivers, masters and agents share to ship a scheduler's program to the agents.
//!
//! An agent downloads the program from the scheduler's machine if it can reach the driver. Otherwise the agent reads the
//! program in chunks, which the master relays over its link to the driver. The large mounts of services always take that way.

use std::time::Duration;

use crate::internal::{ProgramChunkMessage, ReadProgramMessage};

/// The maximum size of a chunk, in bytes.
pub const CHUNK_MAX: usize = 512 << 10;
/// How long to wait for a chunk.
pub const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The ID of the process on a master that relays the chunks.
pub const RELAY_ID: &str = "program-relay";

/// The server in the [`uri`] of a file that only the relay provides. No such host exists; see RFC 6761, section 6.4.
pub const RELAY_SERVER: &str = "master.invalid";

impl libprocess::Ask for ReadProgramMessage {
    type Reply = ProgramChunkMessage;

    fn reply_format() -> libprocess::ReplyFormat<ProgramChunkMessage> {
        libprocess::ReplyFormat::message()
    }
}

/// Returns the URI of the program with this SHA-256 `digest` on `server`, which is `host:port` and an optional path.
pub fn uri(server: &str, digest: &str) -> String {
    format!("http://{server}/program/{digest}#sha256={digest}")
}

/// Returns the digest if `uri` has the form that [`uri`] returns.
pub fn digest_of(uri: &str) -> Option<&str> {
    let (name, digest) = uri.strip_prefix("http://")?.rsplit_once("/program/")?.1.split_once("#sha256=")?;
    (name == digest && digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .then_some(digest)
}

/// Returns whether `uri` is on the [`RELAY_SERVER`].
pub fn needs_relay(uri: &str) -> bool {
    digest_of(uri).is_some_and(|digest| uri == self::uri(RELAY_SERVER, digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_uri_of_a_shipped_program_has_a_digest() {
        let digest = "0a".repeat(32);
        assert_eq!(digest_of(&uri("10.0.0.1:80", &digest)), Some(digest.as_str()));
        assert_eq!(digest_of(&format!("http://h/program/app#sha256={digest}")), None);
        assert_eq!(digest_of(&uri("h", "../state")), None);
    }
}
