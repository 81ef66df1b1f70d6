//! ACL-filtered snapshots for clients with restricted permissions: one per ACL scope, computed on a blocking
//! thread.

use std::collections::BTreeMap;
use std::sync::Arc;

use libprocess::{Context, Future, Promise};
use mesos_allocator::explain::RoleTree;
use mesos_auth::{Action, Permissions, Scope};

use super::ViewSnapshot;
use super::viewer::Viewer;
use crate::Snapshot;

/// How long a filtered snapshot is kept for the next request.
const CACHE_TTL: std::time::Duration = std::time::Duration::from_secs(10);

type Waiter = Promise<Arc<Snapshot>>;

/// The most recent filtered snapshot for each ACL scope.
#[derive(Default)]
pub(super) struct FilteredSnapshots(BTreeMap<Scope, CacheEntry>);

#[derive(Default)]
struct CacheEntry {
    ready: Option<Arc<Snapshot>>,
    /// The version being filtered, and the clients waiting for it.
    making: Option<(u64, Vec<Waiter>)>,
    /// A newer snapshot, queued to be filtered next.
    next: Option<(Arc<Snapshot>, Vec<Waiter>)>,
}

impl Viewer {
    /// Removes everything that `permissions` does not permit viewing.
    pub(super) fn limit(
        &mut self,
        whole: ViewSnapshot,
        permissions: &Permissions,
        ctx: &mut Context<Self>,
    ) -> Future<ViewSnapshot> {
        let permissions = permissions.pinned();
        if !permissions.are_limited() {
            return Future::ready(whole);
        }
        self.limited_snapshot(whole.snapshot.clone(), &permissions, ctx).map(move |snapshot| {
            // The history exposes the same data as the metrics endpoint.
            let sees_history = permissions.allow(Action::GetEndpoint, Some("/metrics/snapshot"));
            ViewSnapshot {
                snapshot,
                roles: Arc::new(limited_roles(&whole.roles, &permissions)),
                events: Arc::new(whole.events.limited_to(&permissions)),
                history: if sees_history { whole.history } else { Arc::default() },
                ..whole
            }
        })
    }

    /// Clients with the same ACL scope share the result. At most one computation runs per scope.
    fn limited_snapshot(
        &mut self,
        whole: Arc<Snapshot>,
        permissions: &Permissions,
        ctx: &mut Context<Self>,
    ) -> Future<Arc<Snapshot>> {
        let made = self.limited.0.entry(permissions.scope()).or_default();
        if let Some(ready) = made.ready.as_ref().filter(|ready| ready.version == whole.version) {
            return Future::ready(ready.clone());
        }
        let (promise, snapshot) = Promise::new();
        match &mut made.making {
            None => self.make_limited(whole, permissions.clone(), vec![promise], ctx),
            Some((version, readers)) if *version == whole.version => readers.push(promise),
            // The snapshot in progress lacks an event that this client may already have observed.
            Some(_) => {
                let mut readers = made.next.take().map(|(_, readers)| readers).unwrap_or_default();
                readers.push(promise);
                made.next = Some((whole, readers));
            }
        }
        snapshot
    }

    fn make_limited(
        &mut self,
        whole: Arc<Snapshot>,
        permissions: Permissions,
        readers: Vec<Waiter>,
        ctx: &mut Context<Self>,
    ) {
        let (scope, version) = (permissions.scope(), whole.version);
        self.limited.0.entry(scope.clone()).or_default().making = Some((version, readers));
        let limits = permissions.clone();
        let snapshot = ctx.try_blocking(move || Arc::new(Arc::unwrap_or_clone(whole).limited_to(limits)));
        ctx.then(snapshot, move |viewer, snapshot, ctx| {
            let made = viewer.limited.0.entry(scope.clone()).or_default();
            // On failure the promises are dropped, so the waiting clients get an error.
            if let (Some((_, readers)), Ok(snapshot)) = (made.making.take(), snapshot) {
                readers.into_iter().for_each(|reader| reader.set(snapshot.clone()));
                made.ready = Some(snapshot);
                // Evict it later: it may be large, and may never be requested again.
                ctx.delay(CACHE_TTL, move |viewer, _| {
                    let Some(made) = viewer.limited.0.get_mut(&scope) else { return };
                    let is_old = made.ready.take_if(|ready| ready.version == version).is_some();
                    if is_old && made.making.is_none() {
                        viewer.limited.0.remove(&scope);
                    }
                });
            }
            if let Some((whole, readers)) = made.next.take() {
                viewer.make_limited(whole, permissions, readers, ctx);
            }
        });
    }
}

/// The roles and quotas that `permissions` permits viewing.
fn limited_roles(whole: &RoleTree, permissions: &Permissions) -> RoleTree {
    let mut tree = whole.clone();
    tree.roles.retain(|role| permissions.allow(Action::ViewRole, Some(&role.name)));
    for role in &mut tree.roles {
        role.quota.take_if(|_| !permissions.allow(Action::GetQuota, Some(&role.name)));
    }
    tree.n_roles = tree.roles.len();
    tree
}
