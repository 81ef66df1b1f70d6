//! Edits the directory, one edit at a time, so that each is validated against the result of the previous one.

use libprocess::http::{Response, StatusCode};
use libprocess::{Context, Future, Process, Promise};
use mesos_auth::Managed;
use mesos_auth::directory::Directory;
use mesos_registry::RegistryOperation;

use super::Identity;
use crate::LocalMaster;

/// The maximum number of edits that wait for the registry.
const QUEUE_MAX: usize = 4096;

/// Why an edit of the directory was not confirmed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError<E> {
    /// The edit itself failed, and nothing was changed.
    #[error(transparent)]
    Rejected(E),
    #[error(
        "this cluster was not created by `mesos init`, so it stores no accounts, teams, nodes or secrets"
    )]
    NotManaged,
    #[error("the master is overloaded or has lost leadership; the change may not have been stored")]
    Unavailable,
    #[error(
        "a new team or member needs a UID that owns no files, and an agent has not reported its UIDs since the restore. Start \
         the agents of `mesos agents state:recovering`, mark them gone, or run `mesos admin masters accept --force`"
    )]
    AgentsMissing,
}

impl<E: std::error::Error> EditError<E> {
    /// The HTTP response. `status` classifies a rejection.
    pub(crate) fn response(&self, status: impl FnOnce(&E) -> StatusCode) -> Response {
        let status = match self {
            EditError::Rejected(error) => status(error),
            EditError::NotManaged | EditError::AgentsMissing => StatusCode::CONFLICT,
            EditError::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        };
        Response::text(status, self.to_string())
    }
}

/// The only writer of the directory.
pub(super) struct Writer {
    master: LocalMaster,
    managed: Managed,
}

impl Process for Writer {}

impl Writer {
    pub(super) fn new(master: LocalMaster, managed: Managed) -> Writer {
        Writer { master, managed }
    }

    /// A revocation that was confirmed must outlast the loss of the registry. A full disk must not prevent one.
    async fn store_copy(&self, ctx: &mut Context<Self>) {
        let managed = self.managed.clone();
        let stored =
            ctx.try_blocking(move || managed.keyring().map(|keyring| keyring.store_copy(&managed.directory)));
        if let Ok(Some(Err(error))) = stored.await {
            tracing::warn!(%error, "could not store the copy of the directory");
        }
    }

    async fn edit<T, E>(
        &mut self,
        edit: impl FnOnce(&mut Directory) -> Result<T, E>,
        ctx: &mut Context<Self>,
    ) -> Result<T, EditError<E>> {
        // Only a leader is sure to have the latest directory, which matters for an edit that changes nothing.
        let Ok(Ok(cluster)) = self.master.snapshot().await else { return Err(EditError::Unavailable) };
        let old = self.managed.directory.committed();
        let mut new = Directory::clone(&self.managed.directory.get());
        // No edit sees a directory that lacks what a restore has lost.
        new.skip_reported_ids(cluster.allocated_ids);
        let allocated = new.allocated_ids();
        let value = edit(&mut new).map_err(EditError::Rejected)?;
        // Without any IDs, the backup was of a cluster that had no teams.
        let awaits_reports =
            cluster.is_restore_pending() && !cluster.recovered.is_empty() && allocated != Default::default();
        if awaits_reports && new.allocated_ids() != allocated {
            return Err(EditError::AgentsMissing);
        }
        new.count_demotions(&old);
        let Some(patch) = old.diff(&new) else { return Ok(value) };
        let operation = RegistryOperation::PatchDirectory(Box::new(patch)).into();
        let applied = self.master.registrar(move |registrar, ctx| registrar.apply(operation, ctx)).flatten();
        let Ok(Ok(Ok(()))) = applied.await else { return Err(EditError::Unavailable) };
        self.store_copy(ctx).await;
        Ok(value)
    }
}

impl Identity {
    /// Runs `edit` on a copy of the latest directory and replicates the result. The future resolves once a quorum
    /// has fsynced the change, and this master's `SharedDirectory` shows it.
    pub(super) fn edit_directory<T: Send + 'static, E: Send + 'static>(
        &mut self,
        ctx: &mut Context<Self>,
        edit: impl FnOnce(&mut Directory) -> Result<T, E> + Send + 'static,
    ) -> Future<Result<T, EditError<E>>> {
        let Some(writer) = &self.writer else { return Future::ready(Err(EditError::NotManaged)) };
        if self.n_edits >= QUEUE_MAX {
            return Future::ready(Err(EditError::Unavailable));
        }
        self.n_edits += 1;
        let (promise, result) = Promise::new();
        ctx.then(
            writer.dispatch_async(async |writer, ctx| writer.edit(edit, ctx).await),
            |this, edited, _| {
                this.n_edits -= 1;
                promise.set(edited.unwrap_or(Err(EditError::Unavailable)));
            },
        );
        result
    }
}
