//! What a node knows about HTTP: the routes of its processes, and the hooks and the policy that its server applies.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};

use super::node::NodeInner;
use super::policy::AccessPolicy;
use super::process::Process;
use super::upid::Upid;
use crate::http::{self, Answer, Request, RouteOptions};

type Shared = Arc<dyn Fn(Request) -> Answer + Send + Sync>;

/// An entry in a node's route table.
#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) options: RouteOptions,
    /// Set if the handler runs outside the process.
    pub(crate) shared: Option<Shared>,
    /// The process that handles the route, if it is not the one that the path names.
    pub(crate) served_by: Option<Upid>,
    pub(crate) authorizes_requests: bool,
}

impl Route {
    pub(crate) fn of<P: Process>(options: RouteOptions) -> Route {
        Route { options, shared: None, served_by: None, authorizes_requests: P::AUTHORIZES_REQUESTS }
    }
}

/// The state of a node's HTTP server.
#[derive(Default)]
pub(super) struct HttpState {
    routes: RwLock<BTreeMap<Box<str>, BTreeMap<String, Route>>>,
    serving: Mutex<Vec<http::ServerHandle>>,
    clients: Arc<http::Clients>,
    guard: OnceLock<http::Guard>,
    /// See [`open_realms`](crate::daemon::DaemonContext::open_realms).
    are_realms_open: AtomicBool,
    response_filter: OnceLock<http::ResponseFilter>,
    observer: OnceLock<http::Observer>,
    /// True while requests must wait. See `NodeBuilder::hold_requests`.
    is_held: tokio::sync::watch::Sender<bool>,
    access: RwLock<Arc<AccessPolicy>>,
}

impl NodeInner {
    pub(crate) fn add_server(&self, serving: http::ServerHandle) {
        self.http.serving.lock().push(serving);
    }

    pub(super) fn take_servers(&self) -> Vec<http::ServerHandle> {
        std::mem::take(&mut *self.http.serving.lock())
    }

    pub(crate) fn http_clients(&self) -> &Arc<http::Clients> {
        &self.http.clients
    }

    pub(crate) fn set_guard(&self, guard: http::Guard) {
        if self.http.guard.set(guard).is_err() {
            tracing::error!("this node already has a guard; ignoring the new one");
        }
    }

    pub(crate) fn open_realms(&self) {
        self.http.are_realms_open.store(true, Ordering::Release);
    }

    pub(crate) fn are_realms_open(&self) -> bool {
        self.http.are_realms_open.load(Ordering::Acquire)
    }

    pub(crate) fn set_response_filter(&self, filter: http::ResponseFilter) {
        let _ = self.http.response_filter.set(filter);
    }

    pub(crate) fn set_observer(&self, observer: http::Observer) {
        let _ = self.http.observer.set(observer);
    }

    pub(crate) fn hold_requests(&self, hold: bool) {
        self.http.is_held.send_replace(hold);
    }

    pub(crate) async fn requests_resumed(&self) {
        if *self.http.is_held.borrow() {
            // Cannot fail, because `self` owns the sender.
            let _ = self.http.is_held.subscribe().wait_for(|is_held| !is_held).await;
        }
    }

    pub(crate) fn observer(&self) -> Option<http::Observer> {
        self.http.observer.get().cloned()
    }

    /// Returns the function through which the handler's response to `request` must pass.
    pub(crate) fn response_filter(
        &self,
        request: &http::RequestInfo<'_>,
        client: Option<&http::Principal>,
    ) -> http::FilterResponse {
        let filter = self.http.response_filter.get().and_then(|filter| filter(request, client));
        filter.unwrap_or_else(|| Box::new(std::convert::identity))
    }

    pub(crate) fn guard(&self) -> Option<&http::Guard> {
        self.http.guard.get()
    }

    pub(crate) fn access(&self) -> Arc<AccessPolicy> {
        self.http.access.read().clone()
    }

    pub(crate) fn change_access(&self, change: impl FnOnce(&mut AccessPolicy)) {
        change(Arc::make_mut(&mut self.http.access.write()));
    }

    pub(crate) fn add_route(&self, id: &str, path: &str, route: Route) {
        let before = self.http.routes.write().entry(id.into()).or_default().insert(path.to_owned(), route);
        // Drop outside the lock, because the old route holds user code.
        drop(before);
    }

    /// The longest route of a process that matches `rest`, the path after the process's id.
    pub(crate) fn find_route(&self, upid: &Upid, rest: &str) -> Option<(String, Route)> {
        let routes = self.http.routes.read();
        let routes = routes.get(upid.id())?;
        let mut path = rest.trim_matches('/');
        loop {
            if let Some(route) = routes.get(path) {
                return Some((path.to_owned(), route.clone()));
            }
            path = match path.rsplit_once('/') {
                Some((above, _)) => above,
                // The route `/` matches longer paths only if it is a `catch_all`.
                None => {
                    let root = routes.get("").filter(|root| root.options.catch_all)?;
                    return Some((String::new(), root.clone()));
                }
            };
        }
    }

    /// The options of all routes, by process id and path.
    pub(crate) fn routes(&self) -> BTreeMap<String, BTreeMap<String, RouteOptions>> {
        let routes = self.http.routes.read();
        routes
            .iter()
            .map(|(id, routes)| {
                let routes = routes.iter().map(|(path, route)| (path.clone(), route.options.clone()));
                (id.to_string(), routes.collect())
            })
            .collect()
    }

    pub(super) fn remove_routes(&self, upid: &Upid) {
        let mut routes = self.http.routes.write();
        let Some((id, own)) = routes.remove_entry(upid.id()) else { return };
        let others = own.iter().filter(|(_, route)| route.served_by.is_some());
        let others: Vec<_> = others.map(|(path, route)| (path.clone(), route.clone())).collect();
        if !others.is_empty() {
            routes.entry(id).or_default().extend(others);
        }
        drop(routes);
        crate::base::panic::discard(own);
    }
}
