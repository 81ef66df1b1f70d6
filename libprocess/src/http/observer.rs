//! The hook for access and audit logs, called once for each request with its outcome.

use std::net::SocketAddr;
use std::sync::Arc;

use actix_web::http::Uri;
use bytes::Bytes;

use super::encoding::query;
use super::{HeaderValue, Method, Principal, Response};
use crate::future::Future;

/// What was known about a request when it ended. A rejected request may lack the later fields.
pub struct ObservedRequest {
    /// The request method.
    pub method: Method,
    /// The path and query string, as sent.
    pub uri: Uri,
    /// The client's address.
    pub peer: Option<SocketAddr>,
    /// The name in the client's verified certificate.
    pub certificate: Option<String>,
    /// The `Authorization` header, which contains credentials.
    pub authorization: Option<HeaderValue>,
    /// The `Content-Type` header.
    pub content_type: Option<HeaderValue>,
    /// The route that matched, as `/PROCESS/ROUTE`.
    pub route: Option<String>,
    /// The client, if the guard authenticated it.
    pub principal: Option<Principal>,
    /// The decompressed body. Empty if it was streamed or not read.
    pub body: Bytes,
}

impl ObservedRequest {
    /// Decodes the query string.
    pub fn query(&self) -> std::collections::BTreeMap<String, String> {
        query(self.uri.query().unwrap_or_default())
    }

    /// Decodes the body as `application/x-www-form-urlencoded`.
    pub fn form(&self) -> std::collections::BTreeMap<String, String> {
        query(&String::from_utf8_lossy(&self.body))
    }

    /// The percent-decoded path.
    pub fn path(&self) -> std::borrow::Cow<'_, str> {
        super::encoding::percent_decoded(self.uri.path(), false)
    }
}

/// Called with each request and its response, on an HTTP thread. It must not block; if it returns a future, the
/// response is sent when that future is complete. The response is `None` if the connection closed first, in which
/// case the request may still take effect.
pub type Observer = Arc<dyn Fn(&ObservedRequest, Option<&Response>) -> Option<Future<()>> + Send + Sync>;
