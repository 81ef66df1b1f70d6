//! HTTP requests to simulated nodes.

use std::sync::Arc;

use bytes::Bytes;

use super::tasks::SimTask;
use super::world::World;
use crate::future::{Future, Promise};
use crate::http::{HeaderMap, Method, Response};
use crate::server::answer_in_memory;

impl World {
    pub(super) fn request(
        self: &Arc<Self>,
        node: usize,
        method: Method,
        path: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Future<Response> {
        let (promise, future) = Promise::new();
        let Some((inner, incarnation)) = self.inner(node).zip(self.incarnation(node)) else { return future };
        let path = path.to_owned();
        let world = Arc::downgrade(self);
        let task = async move {
            let response = answer_in_memory(&inner, method, &path, headers, body).await;
            // A node that has crashed meanwhile sends no response.
            if world.upgrade().is_some_and(|world| world.is_alive(node, incarnation)) {
                promise.set(response);
            }
        };
        let request = SimTask::new(Arc::downgrade(self), node, incarnation, Box::pin(task));
        self.on_node(node, incarnation, Box::new(move || request.poll()));
        future
    }
}
