//! What those see who may not see everything: one snapshot for each set of rights, made on another thread.

use std::collections::BTreeMap;
use std::sync::Arc;

use allocator::explain::RoleTree;
use auth::{Action, Rights, Scope};
use libprocess::{Context, Future, Promise};

use super::Seen;
use super::viewer::Viewer;
use crate::http::views::{KEPT, Snapshot};

type Reader = Promise<Arc<Snapshot>>;

/// The last snapshots, by what the access control lists say about their readers.
#[derive(Default)]
pub(super) struct Limited(BTreeMap<Scope, Made>);

#[derive(Default)]
struct Made {
    ready: Option<Arc<Snapshot>>,
    /// The version that is being made, and its readers.
    making: Option<(u64, Vec<Reader>)>,
    /// A newer one, which is made next.
    next: Option<(Arc<Snapshot>, Vec<Reader>)>,
}

impl Viewer {
    /// Leaves out what a reader may not see.
    pub(super) fn limit(&mut self, whole: Seen, rights: &Rights, ctx: &mut Context<Self>) -> Future<Seen> {
        if !rights.are_limited() {
            return Future::ready(whole);
        }
        let rights = rights.clone();
        self.limited_snapshot(whole.snapshot.clone(), &rights, ctx).map(move |snapshot| {
            // The history has the same figures as the metrics.
            let sees_history = rights.allow(Action::GetEndpoint, Some("/metrics/snapshot"));
            Seen {
                snapshot,
                roles: Arc::new(limited_roles(&whole.roles, &rights)),
                events: Arc::new(whole.events.limited_to(&rights)),
                history: if sees_history { whole.history } else { Arc::default() },
                ..whole
            }
        })
    }

    /// Readers with the same rights share the work, and one thread at a time does it.
    fn limited_snapshot(
        &mut self,
        whole: Arc<Snapshot>,
        rights: &Rights,
        ctx: &mut Context<Self>,
    ) -> Future<Arc<Snapshot>> {
        let made = self.limited.0.entry(rights.scope()).or_default();
        if let Some(ready) = made.ready.as_ref().filter(|ready| ready.version == whole.version) {
            return Future::ready(ready.clone());
        }
        let (promise, snapshot) = Promise::new();
        match &mut made.making {
            None => self.make_limited(whole, rights.clone(), vec![promise], ctx),
            Some((version, readers)) if *version == whole.version => readers.push(promise),
            // It misses an event that this reader may know of.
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
        rights: Rights,
        readers: Vec<Reader>,
        ctx: &mut Context<Self>,
    ) {
        let (scope, version) = (rights.scope(), whole.version);
        self.limited.0.entry(scope.clone()).or_default().making = Some((version, readers));
        let limits = rights.clone();
        let snapshot = ctx.blocking(move || Arc::new(Arc::unwrap_or_clone(whole).limited_to(limits)));
        ctx.then(snapshot, move |viewer, snapshot, ctx| {
            let made = viewer.limited.0.entry(scope.clone()).or_default();
            // Without a snapshot the promises are dropped, and the readers get an error.
            if let (Some((_, readers)), Ok(snapshot)) = (made.making.take(), snapshot) {
                readers.into_iter().for_each(|reader| reader.set(snapshot.clone()));
                made.ready = Some(snapshot);
                // It may be large, and perhaps no reader asks again.
                ctx.delay(KEPT, move |viewer, _| {
                    let Some(made) = viewer.limited.0.get_mut(&scope) else { return };
                    let is_old = made.ready.take_if(|ready| ready.version == version).is_some();
                    if is_old && made.making.is_none() {
                        viewer.limited.0.remove(&scope);
                    }
                });
            }
            if let Some((whole, readers)) = made.next.take() {
                viewer.make_limited(whole, rights, readers, ctx);
            }
        });
    }
}

/// The roles that a reader may see, with the quotas that it may see.
fn limited_roles(whole: &RoleTree, rights: &Rights) -> RoleTree {
    let mut tree = whole.clone();
    tree.roles.retain(|role| rights.allow(Action::ViewRole, Some(&role.name)));
    for role in &mut tree.roles {
        role.quota.take_if(|_| !rights.allow(Action::GetQuota, Some(&role.name)));
    }
    tree.n_roles = tree.roles.len();
    tree
}
