//! Read-only endpoints, rendered from a snapshot on a blocking thread so that reads do not delay the master.
//!
//! Requests for the same document share one rendering. Each document is rendered by at most one thread at a
//! time, so that many clients cannot occupy all CPUs.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use libprocess::http::{Answer, Request, Response};
use libprocess::{Context, Promise};
use mesos_auth::{Permissions, Scope};

use crate::actor::Master;
use crate::snapshot::Snapshot;
use crate::views::{self, CACHE_TTL, Document, Write, classic};

/// Counts requests served from another request's rendering.
const CACHE_HITS: &str = "master/http_cache_hits";

/// A request that waits for a document.
type Waiter = (Request, Promise<Response>);

#[derive(Default)]
struct CacheEntry {
    /// The last rendering, with its state version.
    ready: Option<(u64, Bytes)>,
    /// The version being rendered, and the requests waiting for it.
    making: Option<(u64, Vec<Waiter>)>,
    /// Requests that arrived when the version being rendered was already stale.
    next: Vec<Waiter>,
}

#[derive(Default)]
pub(crate) struct Reads(BTreeMap<Key, CacheEntry>);

/// The cache key. Clients with the same ACL scope share a document; without ACLs there is only one scope.
type Key = (&'static str, Scope);

impl Master {
    pub(crate) fn state(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.read(classic::STATE, request, ctx)
    }

    pub(crate) fn state_summary(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.read(classic::SUMMARY, request, ctx)
    }

    pub(crate) fn slaves(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        match request.query.get("slave_id").cloned() {
            None => self.read(classic::SLAVES, request, ctx),
            Some(id) => self.render(request, ctx, move |snapshot| classic::slaves(snapshot, Some(&id))),
        }
    }

    pub(crate) fn frameworks(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        match request.query.get("framework_id").cloned() {
            None => self.read(classic::FRAMEWORKS, request, ctx),
            Some(id) => self.render(request, ctx, move |snapshot| classic::frameworks(snapshot, Some(&id))),
        }
    }

    pub(crate) fn tasks(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let page = classic::Page::of(&request.query);
        self.render(request, ctx, move |snapshot| classic::tasks(snapshot, &page))
    }

    pub(crate) fn roles(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.read(classic::ROLES, request, ctx)
    }

    pub(crate) fn features(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        Response::json(views::features(&self.snapshot())).into()
    }

    /// Renders a document for one request, without caching.
    pub(super) fn render(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
        render: impl FnOnce(&Snapshot) -> Vec<u8> + Send + 'static,
    ) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let (snapshot, permissions) = (self.snapshot(), self.permissions(&request));
        ctx.try_blocking(move || request.json(render(&snapshot.limited_to(permissions)))).into()
    }

    /// Responds with a document, from the cache if possible.
    pub(crate) fn read(&mut self, document: Document, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        let (version, permissions) = (self.version, self.permissions(&request).pinned());
        let key = (document.name, permissions.scope());
        let made = self.reads.0.entry(key.clone()).or_default();
        if let Some((of, body)) = &made.ready
            && *of == version
        {
            let answer = (document.answer)(request, body.clone());
            self.count(Cow::Borrowed(CACHE_HITS), ctx);
            return answer.into();
        }
        let (promise, future) = Promise::new();
        match &mut made.making {
            Some((of, readers)) if *of == version => {
                readers.push((request, promise));
                self.count(Cow::Borrowed(CACHE_HITS), ctx);
            }
            // The rendering in progress lacks an event that this client may already have observed.
            Some(_) => made.next.push((request, promise)),
            None => self.start_rendering(document, permissions, vec![(request, promise)], ctx),
        }
        future.into()
    }

    fn start_rendering(
        &mut self,
        document: Document,
        permissions: Permissions,
        readers: Vec<Waiter>,
        ctx: &mut Context<Self>,
    ) {
        let version = self.version;
        let key = (document.name, permissions.scope());
        let snapshot = self.snapshot();
        let made = self.reads.0.entry(key.clone()).or_default();
        // The new document is about as large as the last one.
        let size = made.ready.take().map_or(1024, |(_, body)| body.len() + body.len() / 8);
        made.making = Some((version, readers));
        let limits = permissions.clone();
        let body = ctx.try_blocking(move || {
            let snapshot = snapshot.limited_to(limits);
            match document.write {
                Write::Whole(write) => write(&snapshot),
                Write::Append(write) => {
                    let mut out = Vec::with_capacity(size);
                    write(&snapshot, &mut out);
                    Bytes::from(out)
                }
            }
        });
        ctx.then(body, move |master, result, ctx| {
            let made = master.reads.0.entry(key.clone()).or_default();
            // On failure the promises are dropped, so the waiting clients get an error.
            if let (Some((_, readers)), Ok(body)) = (made.making.take(), result) {
                for (request, promise) in readers {
                    promise.set((document.answer)(request, body.clone()));
                }
                made.ready = Some((version, body));
                // Evict it later: it may be large, and may never be requested again.
                let kept = key.clone();
                ctx.delay(CACHE_TTL, move |master, _| {
                    let ready = master.reads.0.get(&kept).and_then(|made| made.ready.as_ref());
                    if ready.is_some_and(|(of, _)| *of == version) {
                        master.reads.0.remove(&kept);
                    }
                });
            }
            let next = std::mem::take(&mut made.next);
            if !next.is_empty() {
                master.start_rendering(document, permissions, next, ctx);
            }
        });
    }
}
