//! Carries an instance's [state](libprocess::state) to the store of the program's node. Executors therefore need no account.

use std::time::Duration;

use libprocess::state::{StateStore, StoreError, Versioned};
use libprocess::{Ask, Future, Message, Pid, Upid};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::host::Host;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A process of one instance: the actor, or a process that it has spawned.
#[derive(Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) task_id: String,
    pub(crate) process: String,
}

/// The version and the value, if there is one.
pub(crate) type Stored = Result<Option<(u64, ByteBuf)>, StoreError>;

#[derive(Serialize, Deserialize, Message)]
#[message(reply = Stored)]
pub(crate) struct ReadState(pub(crate) Owner);

#[derive(Serialize, Deserialize, Message)]
#[message(reply = Result<u64, StoreError>)]
pub(crate) struct WriteState {
    pub(crate) owner: Owner,
    pub(crate) expected: Option<u64>,
    #[serde(with = "serde_bytes")]
    pub(crate) value: Vec<u8>,
}

/// The store of an instance's node.
pub(crate) struct ThroughProxy {
    pub(crate) host: Pid<Host>,
    pub(crate) proxy: Upid,
}

impl ThroughProxy {
    fn owner(&self, process: &str) -> Owner {
        Owner { task_id: self.host.upid().id().to_owned(), process: process.to_owned() }
    }

    fn ask<M: Ask>(&self, request: M) -> Future<M::Reply> {
        let proxy = self.proxy.clone();
        self.host.dispatch(move |_, ctx| ctx.ask(proxy, request, TIMEOUT)).flatten()
    }
}

impl StateStore for ThroughProxy {
    fn read(&self, key: &str) -> Future<Result<Option<Versioned>, StoreError>> {
        let versioned = |(version, value): (u64, ByteBuf)| Versioned { version, value: value.into_vec() };
        self.ask(ReadState(self.owner(key))).map(move |stored| Ok(stored?.map(versioned)))
    }

    fn compare_and_set(
        &self,
        key: &str,
        expected: Option<u64>,
        value: Vec<u8>,
    ) -> Future<Result<u64, StoreError>> {
        self.ask(WriteState { owner: self.owner(key), expected, value })
    }
}
