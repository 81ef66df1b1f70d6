//! Edits the directory, one edit at a time, so that each is validated against the result of the previous one.

use std::collections::VecDeque;

use libprocess::http::{Response, StatusCode};
use libprocess::{Context, Future, Promise};
use mesos_auth::directory::Directory;
use mesos_registry::RegistryOperation;

use super::Master;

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
}

impl<E: std::error::Error> EditError<E> {
    /// The HTTP response. `status` classifies a rejection.
    pub(crate) fn response(&self, status: impl FnOnce(&E) -> StatusCode) -> Response {
        let status = match self {
            EditError::Rejected(error) => status(error),
            EditError::NotManaged => StatusCode::CONFLICT,
            EditError::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        };
        Response::text(status, self.to_string())
    }
}

type Edit = Box<dyn FnOnce(&mut Master, &mut Context<Master>) + Send>;

/// The edits that wait for the write in flight.
#[derive(Default)]
pub(crate) struct DirectoryEdits {
    queue: VecDeque<Edit>,
    is_writing: bool,
}

impl Master {
    /// Runs `edit` on a copy of the latest directory and replicates the result. The future resolves once a quorum
    /// has fsynced the change, and this master's `SharedDirectory` shows it.
    pub(crate) fn edit_directory<T: Send + 'static, E: Send + 'static>(
        &mut self,
        ctx: &mut Context<Self>,
        edit: impl FnOnce(&mut Directory) -> Result<T, E> + Send + 'static,
    ) -> Future<Result<T, EditError<E>>> {
        let Some(shared) = self.setup.security.managed.as_ref().map(|it| it.directory.clone()) else {
            return Future::ready(Err(EditError::NotManaged));
        };
        if self.directory_edits.queue.len() >= QUEUE_MAX {
            return Future::ready(Err(EditError::Unavailable));
        }
        let (promise, edited) = Promise::new();
        self.directory_edits.queue.push_back(Box::new(move |master, ctx| {
            if !master.catch_up(ctx) {
                return promise.set(Err(EditError::Unavailable));
            }
            let old = shared.get();
            let mut new = Directory::clone(&old);
            let value = match edit(&mut new) {
                Ok(value) => value,
                Err(error) => return promise.set(Err(EditError::Rejected(error))),
            };
            new.count_demotions(&old);
            let Some(patch) = old.diff(&new) else { return promise.set(Ok(value)) };
            master.directory_edits.is_writing = true;
            let operation = RegistryOperation::PatchDirectory(Box::new(patch)).into();
            let applied =
                ctx.dispatch(&master.registrar, move |registrar, ctx| registrar.apply(operation, ctx));
            ctx.then(applied.flatten(), move |master, applied, ctx| {
                master.directory_edits.is_writing = false;
                promise.set(match applied {
                    Ok(Ok(Ok(()))) => Ok(value),
                    _ => Err(EditError::Unavailable),
                });
                master.run_directory_edits(ctx);
            });
        }));
        self.run_directory_edits(ctx);
        edited.outcome().map(|edited| edited.unwrap_or(Err(EditError::Unavailable)))
    }

    fn run_directory_edits(&mut self, ctx: &mut Context<Self>) {
        while !self.directory_edits.is_writing
            && let Some(edit) = self.directory_edits.queue.pop_front()
        {
            edit(self, ctx);
        }
    }
}
