//! Without a cluster, gives the directory of the saved state to one copy of a program: the first one that uses it. See flock(2).

use std::fs::{DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use libprocess::state::{StateStore, StoreError, Versioned};
use libprocess::{Context, Future, Id, NodeRef, Pid, Process, SpawnError};

/// Makes the store of `node` lock `directory` on first use, until the node shuts down.
pub(crate) fn lock_on_first_use(node: &NodeRef, directory: PathBuf) -> Result<(), SpawnError> {
    let files = node.state_store().ok_or(SpawnError::ShuttingDown)?;
    let lock = node.spawn(Id::prefix("state-lock"), Lock { directory, locked: None })?;
    node.set_state_store(Arc::new(LockedStore { files, lock }));
    Ok(())
}

struct Lock {
    directory: PathBuf,
    locked: Option<File>,
}

impl Process for Lock {
    fn finalize(&mut self, _: &mut Context<Self>) {
        // Closing is not enough while a forked child has the descriptor.
        if let Some(file) = &self.locked {
            _ = file.unlock();
        }
    }
}

impl Lock {
    async fn acquire(&mut self, ctx: &mut Context<Self>) -> Result<(), StoreError> {
        if self.locked.is_some() {
            return Ok(());
        }
        let failed = |why: String| StoreError::Failed(format!("{}: {why}", self.directory.display()));
        let directory = self.directory.clone();
        let opened =
            ctx.blocking(move || open(&directory)).await.map_err(|error| failed(error.to_string()))?;
        let file = opened.map_err(|error| failed(error.to_string()))?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                failed("another copy of this program uses it; stop that copy first".to_owned())
            }
            TryLockError::Error(error) => failed(error.to_string()),
        })?;
        self.locked = Some(file);
        Ok(())
    }
}

/// Opens a directory, and first creates it durably if it is missing.
fn open(directory: &Path) -> io::Result<File> {
    let directory = std::path::absolute(directory)?;
    if let Some(parent) = directory.parent().filter(|_| !directory.exists()) {
        let parent = open(parent)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        parent.sync_all()?;
    }
    File::open(directory)
}

struct LockedStore {
    files: Arc<dyn StateStore>,
    lock: Pid<Lock>,
}

impl LockedStore {
    fn with_lock<T: Send + 'static>(
        &self,
        request: impl FnOnce(&dyn StateStore) -> Future<Result<T, StoreError>> + Send + 'static,
    ) -> Future<Result<T, StoreError>> {
        let (files, locked) = (self.files.clone(), self.lock.dispatch_async(Lock::acquire));
        let answer = locked.map(move |locked| match locked {
            Ok(()) => request(&*files),
            Err(error) => Future::ready(Err(error)),
        });
        answer.flatten()
    }
}

impl StateStore for LockedStore {
    fn read(&self, key: &str) -> Future<Result<Option<Versioned>, StoreError>> {
        let key = key.to_owned();
        self.with_lock(move |files| files.read(&key))
    }

    fn compare_and_set(
        &self,
        key: &str,
        expected: Option<u64>,
        value: Vec<u8>,
    ) -> Future<Result<u64, StoreError>> {
        let key = key.to_owned();
        self.with_lock(move |files| files.compare_and_set(&key, expected, value))
    }
}
