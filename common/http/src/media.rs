//! The media types of bodies, from `Content-Type` and `Accept`: JSON or protobuf.

use api::schema::Described;
use libprocess::http::{Request, Response, StatusCode};
use libprocess::quoted;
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

const ALL: [Media; 2] = [Media::Json, Media::Protobuf];

impl Media {
    /// The name in `Content-Type`.
    pub fn name(self) -> &'static str {
        match self {
            Media::Json => "application/json",
            Media::Protobuf => "application/x-protobuf",
        }
    }

    /// The type of a request's body. `Content-Type` has to be the exact name, without parameters.
    ///
    /// # Errors
    /// The response, if the header is missing or names another type.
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

    /// The type for the answer, by the `Accept` of the request. JSON if the client accepts both, or sends no `Accept`.
    ///
    /// # Errors
    /// The response, if the client accepts neither.
    pub fn accepted(request: &Request) -> Result<Media, Response> {
        Media::accepted_by(request.header("Accept"))
    }

    /// The same for the value of a header that is like `Accept`.
    ///
    /// # Errors
    /// The response, if the client accepts neither.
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
            Media::Json => api::json::to_vec(message),
            Media::Protobuf => message.encode_to_vec(),
        }
    }

    /// Decodes the body of a call.
    ///
    /// # Errors
    /// A text for the client.
    pub fn decode<M: Described>(self, body: &[u8]) -> Result<M, String> {
        match self {
            Media::Json => api::json::from_slice(body)
                .map_err(|error| format!("Failed to parse body into JSON: {error}")),
            Media::Protobuf => api::wire::decode(body)
                .map_err(|error| format!("Failed to parse body into Call protobuf: {error}")),
        }
    }
}

/// Whether the value of an `Accept` header allows a type. The most specific range that matches decides: `application/json` before
/// `application/*` before `*/*`. `q=0` refuses.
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
