//! Error codes of the HTTP APIs, and errors as text.
//!
//! Callers branch on an `ErrorCode`, never on the text of an error. Fixed texts of other programs are mapped
//! to codes only in `ErrorCode::from_response` and the driver's `AuthFailure::from_message`.

use serde::{Deserialize, Serialize};

/// The machine-readable reason for a failed API request.
///
/// Response bodies keep the formats of Apache Mesos and Marathon, so the code is sent in the [`ErrorCode::HEADER`] header.
/// Servers set the header only where the HTTP status is ambiguous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErrorCode {
    /// The request is malformed or fails validation (400, 422).
    InvalidArgument,
    /// Credentials are missing or wrong (401).
    Unauthenticated,
    /// The principal or the client's network is not authorized (403).
    PermissionDenied,
    /// The object does not exist (404).
    NotFound,
    /// The server has no such route (404).
    UnknownEndpoint,
    /// The request conflicts with the current state (409).
    Conflict,
    /// An object with this id exists (409).
    AlreadyExists,
    /// The agent's machine is in the maintenance schedule.
    InMaintenance,
    /// A quota names an unknown role or resource, guarantees more than the cluster has, or limits a role to less than it uses.
    /// `force` skips these checks.
    QuotaNeedsForce,
    /// The container was started without a TTY.
    NoTerminal,
    /// The server accepts only TLS connections (426).
    TlsRequired,
    /// The master knows of no leader (503). The request had no effect.
    NoLeader,
    /// The leader is still recovering the registry (503). The request had no effect.
    Recovering,
    /// The scheduler stopped before it responded (503). A change may have been applied, so it is not safe to repeat.
    Interrupted,
    /// Any other 503. The request may have had an effect.
    Unavailable,
    /// Any other status.
    Unknown,
}

impl ErrorCode {
    /// The response header that carries the code.
    pub const HEADER: &str = "Mesos-Error-Code";

    /// The header value: the name of the variant.
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    /// The code of an error response. `header` is the value of [`ErrorCode::HEADER`].
    ///
    /// Without a known header value, the code is derived from the status. Apache's masters never send the header, so their
    /// fixed response texts (`src/master/http.cpp`) are recognized here, and nowhere else.
    pub fn from_response(status: u16, header: Option<&str>, body: &str) -> ErrorCode {
        if let Some(code) = header.and_then(|name| serde_json::from_value(name.into()).ok()) {
            return code;
        }
        match (status, body.trim()) {
            (400 | 422, _) => ErrorCode::InvalidArgument,
            (401, _) => ErrorCode::Unauthenticated,
            (403, _) => ErrorCode::PermissionDenied,
            (404, text) if text.is_empty() || text.starts_with("404") => ErrorCode::UnknownEndpoint,
            (404, _) => ErrorCode::NotFound,
            (409, _) => ErrorCode::Conflict,
            (426, _) => ErrorCode::TlsRequired,
            (503, "No leader elected") => ErrorCode::NoLeader,
            (503, "Master has not finished recovery") => ErrorCode::Recovering,
            (503, _) => ErrorCode::Unavailable,
            _ => ErrorCode::Unknown,
        }
    }
}

/// Formats an error and its chain of sources on one line.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text += &format!(": {error}");
        cause = error.source();
    }
    text
}

/// Like [`eprintln!`], but ignores a failed write instead of panicking. The stderr of a program in a sandbox is a file, and a
/// full disk must not stop that program from killing or reporting its task.
#[macro_export]
macro_rules! try_eprintln {
    ($($argument:tt)*) => {
        ::std::mem::drop(::std::io::Write::write_fmt(
            &mut ::std::io::stderr(),
            ::std::format_args!("{}\n", ::std::format_args!($($argument)*)),
        ))
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_header_overrides_the_status() {
        let header = ErrorCode::AlreadyExists.name();
        assert_eq!(ErrorCode::from_response(409, Some(&header), ""), ErrorCode::AlreadyExists);
        assert_eq!(ErrorCode::from_response(409, Some("FromANewerVersion"), ""), ErrorCode::Conflict);
        assert_eq!(ErrorCode::from_response(409, None, ""), ErrorCode::Conflict);
    }
}
