//! Reads and keeps the [archives of mounts](crate::mount) for the services scheduler.

use std::collections::BTreeMap;

use bytes::Bytes;
use libprocess::{Future, Pid};

use super::{ShipmentStore, UNAVAILABLE, perform};
use crate::mount::{locate, namespace, shipment};
use crate::protocol::{Data, Hash, Operation, Reply, Request};

/// How many indexes stay in memory. A download needs its index for each chunk.
const INDEXES_MAX: usize = 16;

/// What the leading master's store knows about mounts.
#[derive(Default)]
pub(super) struct Mounts {
    /// The owners and IDs of the shipments that a revision refers to.
    pub(super) needed: Vec<(String, u64)>,
    indexes: BTreeMap<Hash, Bytes>,
}

/// The archive of a mount.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MountId {
    /// The top-level group of its service.
    pub group: String,
    /// The hash of its index.
    pub index: Hash,
}

impl MountId {
    fn get_chunk(&self, store: &Pid<ShipmentStore>, name: Hash) -> Future<Reply> {
        let operation = Operation::GetChunk(name);
        let request = Request { shipment: shipment(&self.index), role: String::new(), operation };
        perform(store, &namespace(&self.group), vec![(request, None)])
            .map(|mut replies| replies.pop().unwrap_or(UNAVAILABLE))
    }
}

/// Makes each later [`sweep`](super::sweep) keep these archives, instead of those of the previous call.
pub fn retain_mounts(store: &Pid<ShipmentStore>, mounts: impl IntoIterator<Item = MountId>) {
    let needed =
        Vec::from_iter(mounts.into_iter().map(|mount| (namespace(&mount.group), shipment(&mount.index))));
    store.call(move |store, _| store.mounts.needed = needed);
}

/// Returns the bytes of an archive from `offset` to the end of their chunk, as [`Reply::Data`]. They are empty at the end of the
/// archive. The store must be the leading master's.
pub fn read_mount(store: &Pid<ShipmentStore>, mount: MountId, offset: u64) -> Future<Reply> {
    let read = store.dispatch(move |store, ctx| {
        let index = match store.mounts.indexes.get(&mount.index) {
            Some(index) => Future::ready(Reply::Data(Data(index.clone()))),
            None => mount.get_chunk(&ctx.pid(), mount.index),
        };
        ctx.and_then(index.outcome(), move |store, index, ctx| {
            let index = match index.unwrap_or(UNAVAILABLE) {
                Reply::Data(Data(index)) => index,
                other => return Future::ready(other),
            };
            let place = locate(&index, offset);
            if store.mounts.indexes.len() >= INDEXES_MAX && !store.mounts.indexes.contains_key(&mount.index) {
                store.mounts.indexes.clear();
            }
            store.mounts.indexes.insert(mount.index, index);
            let Some((name, start)) = place else { return Future::ready(Reply::Data(Data::default())) };
            mount.get_chunk(&ctx.pid(), name).map(move |reply| match reply {
                // The client has written the index, so its lengths may be wrong.
                Reply::Data(Data(chunk)) => Reply::Data(Data(chunk.slice(start.min(chunk.len())..))),
                other => other,
            })
        })
    });
    read.flatten()
}
