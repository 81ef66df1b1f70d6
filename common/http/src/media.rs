//! Content negotiation between JSON and protobuf, using `Content-Type` and `Accept`.

use libprocess::http::{Request, Response, StatusCode};
use libprocess::quoted;
use mesos_api::schema::Described;
use prost::Message;
use serde::Serialize;

/// The encoding of a message in a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Media {
    /// `application/json`
    Json,
    /// `application/x-protobuf`
    Protobuf,
}

/// Why a request body is not a valid call.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum DecodeBodyError {
    #[error("Failed to parse body into JSON: {0}")]
    Json(#[source] mesos_api::json::JsonError),
    #[error("Failed to parse body into Call protobuf: {0}")]
    Protobuf(#[source] mesos_api::wire::DecodeError),
}

const ALL: [Media; 2] = [Media::Json, Media::Protobuf];

impl Media {
    /// Returns the media type for `Content-Type`.
    pub fn name(self) -> &'static str {
        match self {
            Media::Json => "application/json",
            Media::Protobuf => "application/x-protobuf",
        }
    }

    /// Returns the media type of a request's body. `Content-Type` must match exactly, without parameters.
    ///
    /// # Errors
    ///
    /// Returns a 400 response if the header is missing, or a 415 response for an unsupported type.
    pub fn of_body(request: &Request) -> Result<Media, Response> {
        let Some(given) = request.header("Content-Type") else {
            return Err(Response::text(StatusCode::BAD_REQUEST, "Expecting 'Content-Type' to be present"));
        };
        ALL.into_iter().find(|media| media.name() == given).ok_or_else(|| {
            let why = format!(
                "Expecting 'Content-Type' of application/json or application/x-protobuf, not '{}'",
                quoted(given)
            );
            Response::text(StatusCode::UNSUPPORTED_MEDIA_TYPE, why)
        })
    }

    /// Selects the response's media type from the request's `Accept` header. Prefers JSON if the client
    /// accepts both or sends no header.
    ///
    /// # Errors
    ///
    /// Returns a 406 response if the client accepts neither type.
    pub fn accepted(request: &Request) -> Result<Media, Response> {
        Media::accepted_by(request.header("Accept"))
    }

    /// Like `accepted`, but takes the value of any header with the syntax of `Accept`.
    ///
    /// # Errors
    ///
    /// Returns a 406 response if the client accepts neither type.
    pub fn accepted_by(accept: Option<&str>) -> Result<Media, Response> {
        let Some(accept) = accept else { return Ok(Media::Json) };
        ALL.into_iter().find(|media| accepts(accept, media.name())).ok_or_else(|| {
            let why = "Expecting 'Accept' to allow 'application/json' or 'application/x-protobuf'";
            Response::text(StatusCode::NOT_ACCEPTABLE, why)
        })
    }

    /// Encodes a message.
    pub fn encode<M: Message + Serialize>(self, message: &M) -> Vec<u8> {
        match self {
            Media::Json => mesos_api::json::to_vec(message),
            Media::Protobuf => message.encode_to_vec(),
        }
    }

    /// Decodes the body of a call.
    ///
    /// # Errors
    /// If the body is not a valid `M`. The message is meant for the client.
    pub fn decode<M: Described>(self, body: &[u8]) -> Result<M, DecodeBodyError> {
        match self {
            Media::Json => mesos_api::json::from_slice(body).map_err(DecodeBodyError::Json),
            Media::Protobuf => mesos_api::wire::decode(body).map_err(DecodeBodyError::Protobuf),
        }
    }
}

/// Returns true if an `Accept` header value allows `media`. The most specific matching range decides:
/// `application/json`, then `application/*`, then `*/*`. `q=0` means not acceptable. See RFC 9110, section
/// 12.5.1.
pub fn accepts(accept: &str, media: &str) -> bool {
    let family = media.split('/').next().unwrap_or_default();
    let any_of_family = format!("{family}/*");
    for wanted in [media, any_of_family.as_str(), "*/*"] {
        for range in accept.split(',') {
            let mut parts = range.split(';').map(str::trim);
            if parts.next() != Some(wanted) {
                continue;
            }
            let quality =
                parts.find_map(|part| part.strip_prefix("q=")).map_or(1.0, |q| q.parse().unwrap_or(1.0));
            return quality > 0.0;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::accepts;

    #[test]
    fn the_most_specific_range_decides() {
        for (accept, json, protobuf) in [
            ("application/json", true, false),
            ("application/x-protobuf", false, true),
            ("*/*", true, true),
            ("application/*;q=0.1", true, true),
            ("application/json;q=0, */*", false, true),
            ("text/html, application/json;q=0.5", true, false),
            ("text/html", false, false),
            ("", false, false),
        ] {
            assert_eq!(accepts(accept, "application/json"), json, "{accept}");
            assert_eq!(accepts(accept, "application/x-protobuf"), protobuf, "{accept}");
        }
    }
}
