//! Reports each request to the [`Observer`].

use actix_web::dev::RequestHead;
use bytes::Bytes;

use crate::future::Future;
use crate::http::{ObservedRequest, Observer, Response, header};

/// A request in progress. Reports on drop, so that a client cannot avoid the observer by disconnecting.
pub(super) struct Observation(Option<(Observer, Box<ObservedRequest>)>);

impl Observation {
    pub(super) fn begin(
        observer: Option<Observer>,
        head: &RequestHead,
        certificate: Option<&str>,
    ) -> Observation {
        let request = || ObservedRequest {
            method: head.method.clone(),
            uri: head.uri.clone(),
            peer: head.peer_addr,
            certificate: certificate.map(str::to_owned),
            authorization: head.headers.get(header::AUTHORIZATION).cloned(),
            content_type: head.headers.get(header::CONTENT_TYPE).cloned(),
            route: None,
            principal: None,
            body: Bytes::new(),
        };
        Observation(observer.map(|observer| (observer, Box::new(request()))))
    }

    pub(super) fn update(&mut self, update: impl FnOnce(&mut ObservedRequest)) {
        if let Some((_, request)) = &mut self.0 {
            update(request);
        }
    }

    pub(super) fn end(&mut self, response: Option<&Response>) -> Option<Future<()>> {
        let (observer, request) = self.0.take()?;
        observer(&request, response)
    }
}

impl Drop for Observation {
    fn drop(&mut self) {
        let _ = self.end(None);
    }
}
