//! Backups: the leader writes the registry to `--backup_dir` and deletes the oldest files, serves downloads, and accepts a restore.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use libprocess::http::{Request, Response, StatusCode};
use libprocess::{Context, Future, Process, Time, Timer};
use mesos_api::Timestamp;
use mesos_api::store::{StoreError, Transaction};
use mesos_auth::directory::Directory;
use mesos_detector::Lineage;
use mesos_registry::{Backup, write_private};

use crate::admin_address::AdminAddresses;
use crate::endpoints::{self, Serve, require_json};
use crate::redirect::no_leader;
use crate::self_check::scrub_pause;
use crate::{BackupFlags, ClusterEvent, Fault, LeaderRequest, LocalMaster, OperatorError, OperatorRequest};

/// The delay after a failure, unless `--backup_interval` is shorter.
const RETRY: Duration = Duration::from_secs(5);
/// How often the leader looks for revocations that the last backup lacks.
const REVOCATION_POLL: Duration = Duration::from_secs(5);
/// A backup that takes longer is reported until it completes. A network file system may hang without an error.
const SLOW: Duration = Duration::from_secs(10);

const NOT_A_CLUSTER_ADMIN: &str =
    "Backups and restores need a cluster admin (`mesos admin accounts add NAME --admin`)";
const NOT_AN_ADMINISTRATOR: &str = "Backups and restores need unrestricted `view_tasks`, `deploy_services`, \
                                    `destroy_volumes` and `mark_agents_gone` in --acls";

pub(crate) struct Backups {
    master: LocalMaster,
    flags: BackupFlags,
    admins: AdminAddresses,
    /// The hostname of this master, while it leads.
    leading_on: Option<String>,
    /// `None` while a backup is being written.
    next: Option<Timer>,
    failure: Option<String>,
    /// The file of the last backup.
    latest: Option<PathBuf>,
    /// The accounts and nodes in that backup.
    backed_up: Option<Arc<Directory>>,
    /// When the next regular backup is due. `None` means now.
    due: Option<Time>,
    /// The file of the last backup, if a revocation caused it. The next backup replaces it, so that a series of revocations does
    /// not rotate the older backups away.
    interim: Option<PathBuf>,
}

impl Process for Backups {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.serve(endpoints::BACKUP, self.master.on_leader(Self::download));
        ctx.serve(endpoints::ACCEPT_RESTORE, self.master.on_leader(Self::accept_restore));
        if self.flags.backup_dir.is_some() {
            self.master.subscribe(ctx, Self::follow_leadership);
            self.schedule(RETRY, ctx);
            self.check_latest(ctx);
            self.follow_revocations(ctx);
        }
    }
}

impl Backups {
    pub(crate) fn new(master: LocalMaster, (flags, admins): (BackupFlags, AdminAddresses)) -> Backups {
        Backups {
            master,
            flags,
            admins,
            leading_on: None,
            next: None,
            failure: None,
            latest: None,
            backed_up: None,
            due: None,
            interim: None,
        }
    }

    /// A new leader writes a backup at once.
    fn follow_leadership(&mut self, event: ClusterEvent, ctx: &mut Context<Self>) {
        match event {
            ClusterEvent::Standby => self.leading_on = None,
            ClusterEvent::Leading(cluster) => {
                self.leading_on = Some(cluster.info.hostname().to_owned());
                self.due = None;
                self.back_up_now(ctx);
            }
            _ => {}
        }
    }

    /// Replaces a backup that has been deleted or damaged, or whose disk has been unmounted, so that a recent one exists or a failure is reported.
    fn check_latest(&mut self, ctx: &mut Context<Self>) {
        let (latest, started) = (self.latest.clone(), ctx.now());
        let lost = ctx.try_blocking(move || {
            let path = latest?;
            let is_intact = fs::read(&path).is_ok_and(|bytes| Backup::decode(&bytes).is_ok());
            if is_intact { None } else { Some(path) }
        });
        ctx.then(lost, move |this, lost, ctx| {
            if this.latest.take_if(|latest| lost.is_ok_and(|it| it.as_ref() == Some(latest))).is_some() {
                (this.due, this.interim) = (None, None);
                this.back_up_now(ctx);
            }
            ctx.delay(scrub_pause(ctx.now() - started), Self::check_latest);
        });
    }

    /// Takes a backup after a revocation or a rotation of the keys, so that a restore of the newest one does not undo it.
    fn follow_revocations(&mut self, ctx: &mut Context<Self>) {
        ctx.then(self.master.snapshot(), |this, cluster, ctx| {
            if let (Ok(Ok(cluster)), Some(backed_up)) = (cluster, &this.backed_up)
                && let Some(current) = &cluster.directory
                && current.version > backed_up.version
                && current.has_revoked_since(backed_up)
            {
                this.back_up_now(ctx);
            }
            ctx.delay(REVOCATION_POLL, Self::follow_revocations);
        });
    }

    /// Does nothing while a backup is being written.
    fn back_up_now(&mut self, ctx: &mut Context<Self>) {
        if self.next.take().is_some_and(|next| next.cancel()) {
            self.back_up(ctx);
        }
    }

    fn schedule(&mut self, after: Duration, ctx: &mut Context<Self>) {
        self.next = Some(ctx.delay(after, Self::back_up));
    }

    fn back_up(&mut self, ctx: &mut Context<Self>) {
        self.next = None;
        ctx.then(self.master.registrar(|registrar, ctx| registrar.backup(ctx)), |this, backup, ctx| {
            match (backup, this.flags.backup_dir.clone().zip(this.leading_on.clone())) {
                (Ok(Some(backup)), Some((directory, host))) => this.write(backup, directory, &host, ctx),
                _ => this.schedule(RETRY, ctx),
            }
        });
    }

    fn write(&self, backup: Backup, directory: PathBuf, host: &str, ctx: &mut Context<Self>) {
        let (keep, interval) = (self.flags.backup_keep.get(), *self.flags.backup_interval);
        let place = format!("`{}` on {host}", directory.display());
        let hangs = format!("writing to {place} takes more than {} s", SLOW.as_secs());
        let slow = ctx.timeout(SLOW, move |this, _| this.set_failure(Some(hangs)));
        let (backed_up, replaced) = (backup.directory(), self.interim.clone());
        let regular = self.due.filter(|due| ctx.now() < *due);
        let saved = ctx.try_blocking(move || save(&backup, &directory, keep, replaced));
        ctx.then(saved, move |this, saved, ctx| {
            slow.cancel();
            let saved = saved.unwrap_or_else(|error| Err(io::Error::other(error)));
            match saved {
                Ok(file) => {
                    let due = regular.unwrap_or(ctx.now() + interval).max(ctx.now());
                    this.interim = regular.map(|_| file.clone());
                    (this.latest, this.backed_up, this.due) = (Some(file), Some(backed_up), Some(due));
                    this.schedule(due - ctx.now(), ctx);
                    this.set_failure(None);
                }
                Err(error) => {
                    this.schedule(interval.min(RETRY), ctx);
                    this.set_failure(Some(format!("cannot write to {place}: {error}")));
                }
            }
        });
    }

    fn set_failure(&mut self, failure: Option<String>) {
        if let Some(why) = failure.as_ref().filter(|_| failure != self.failure) {
            tracing::error!(why, "a scheduled backup failed");
        }
        self.master.report(Fault::Backups, failure.clone());
        self.failure = failure;
    }

    /// `GET /masters/backup`: the contents of a backup file.
    fn download(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Future<Response> {
        self.for_administrator(call, ctx, |this, _, ctx| {
            let backup = this.master.registrar(|registrar, ctx| registrar.backup(ctx));
            ctx.and_then(backup.outcome(), move |_, backup, ctx| {
                let Ok(Some(backup)) = backup else { return Future::ready(no_leader()) };
                ctx.try_blocking(move || {
                    let response = Response::ok().header("Content-Type", "application/octet-stream");
                    response.header("Cache-Control", "no-store").body(backup.encode())
                })
            })
        })
    }

    /// `POST /masters/accept`. The body is a list of `[OWNER, TRANSACTION]`: the writes that update the schedulers'
    /// entries to what runs. They are committed before the schedulers resume. Idempotent.
    fn accept_restore(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Future<Response> {
        if let Some(refused) = require_json(&call.request) {
            return Future::ready(refused);
        }
        self.for_administrator(call, ctx, |this, request, ctx| match serde_json::from_slice(&request.body) {
            Ok(writes) => this.write_and_accept(writes, ctx),
            Err(error) => {
                let why = format!("{error}; expected [[OWNER, TRANSACTION], …]");
                Future::ready(Response::text(StatusCode::BAD_REQUEST, why))
            }
        })
    }

    fn write_and_accept(
        &mut self,
        mut writes: Vec<(String, Transaction)>,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        // Checked before each write, because another client may have accepted the restore meanwhile.
        ctx.and_then(self.master.snapshot(), move |this, cluster, ctx| {
            match cluster {
                Err(_) => return Future::ready(no_leader()),
                Ok(cluster) if !cluster.is_restore_pending() => return Future::ready(Response::ok()),
                Ok(_) => {}
            }
            let Some((owner, transaction)) = writes.pop() else {
                return this.master.operate(OperatorRequest::AcceptRestore).map(|accepted| match accepted {
                    Ok(()) => Response::ok(),
                    Err(OperatorError::NotLeading) => no_leader(),
                    Err(error) => Response::text(StatusCode::CONFLICT, error.to_string()),
                });
            };
            ctx.and_then(
                this.master.store(owner).change(transaction),
                move |this, written, ctx| match written {
                    Ok(_) => this.write_and_accept(writes, ctx),
                    Err(StoreError::Unavailable(_)) => Future::ready(no_leader()),
                    Err(error) => Future::ready(Response::text(StatusCode::CONFLICT, error.to_string())),
                },
            )
        })
    }

    /// Calls `handle` if the client is an administrator at a trusted address.
    fn for_administrator(
        &mut self,
        LeaderRequest { request, permissions, .. }: LeaderRequest,
        ctx: &mut Context<Self>,
        handle: fn(&mut Self, Request, &mut Context<Self>) -> Future<Response>,
    ) -> Future<Response> {
        if !permissions.is_administrator() {
            let why =
                if permissions.directory().is_some() { NOT_A_CLUSTER_ADMIN } else { NOT_AN_ADMINISTRATOR };
            return Future::ready(Response::text(StatusCode::FORBIDDEN, why));
        }
        tracing::info!(path = request.path, peer = ?request.peer, "processing an administrator's request");
        let allowed = self.admins.check(&request, &self.master, ctx);
        ctx.and_then(allowed, move |this, allowed, ctx| match allowed {
            Ok(()) => handle(this, request, ctx),
            Err(why) => Future::ready(Response::text(StatusCode::FORBIDDEN, why.to_string())),
        })
    }
}

/// Writes `TIME_LINEAGE_INDEX.backup`, deletes the `replaced` and the expired backups, and returns the new file. Blocks.
fn save(backup: &Backup, directory: &Path, keep: usize, replaced: Option<PathBuf>) -> io::Result<PathBuf> {
    // Creating the directory would hide an unmounted disk.
    if !fs::exists(directory)? {
        return Err(io::Error::other("the directory does not exist; mount its disk, or create it"));
    }
    let time = Timestamp(backup.taken_at_ms).to_string().replace(['-', ':'], "");
    let path = directory.join(format!("{time}_{}_{}.backup", backup.lineage(), backup.index));
    write_private(&path, &backup.encode())?;
    tracing::info!(path = %path.display(), "wrote a backup");
    if let Some(replaced) = replaced.filter(|it| *it != path && it.exists()) {
        fs::remove_file(replaced)?;
    }
    let names = fs::read_dir(directory)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    expired(names, backup.lineage(), keep)
        .into_iter()
        .try_for_each(|name| fs::remove_file(directory.join(name)))?;
    Ok(path)
}

/// Returns all backups of `lineage` except the newest `keep`, by log index, because the clock may have been wrong.
/// Other lineages are kept: a master that lost its disk must not rotate away the backups of that disk.
fn expired(names: impl Iterator<Item = String>, lineage: Lineage, keep: usize) -> Vec<String> {
    let infix = format!("_{lineage}_");
    let index = |name: &str| name.strip_suffix(".backup")?.split_once(&infix)?.1.parse::<u64>().ok();
    let mut backups: Vec<_> = names.filter_map(|name| Some((index(&name)?, name))).collect();
    backups.sort();
    backups.into_iter().rev().skip(keep).map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_follows_the_log_and_spares_other_files() {
        let [own, other] = [1, 2].map(|cluster| Lineage { cluster, generation: 0 });
        let names = [
            format!("2099_{own}_9.backup"),
            format!("2026_{own}_10.backup"),
            format!("1970_{own}_11.backup"),
            format!("2025_{other}_1.backup"),
            "before-upgrade.backup".to_owned(),
        ];
        assert_eq!(expired(names.iter().cloned(), own, 2), names[..1]);
    }
}
