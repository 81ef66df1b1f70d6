//! Checks on every master whether it could restart and lead now, and reports what would keep it from that.
//!
//! It checks the disk, the log and the keys, and `cli/src/setup/restart_check.rs` adds the settings. The
//! leader collects the faults of all masters.

use std::path::{Path, PathBuf};
use std::time::Duration;

use libprocess::{Context, Process};
use mesos_api::Timestamp;
use mesos_auth::authority::NodeCertificate;
use mesos_auth::keyring::Keyring;

use crate::{Fault, LocalMaster};

const INTERVAL: Duration = Duration::from_secs(5);
/// The pause between two scrubs of the log or of a backup is at least this, and at least [`SCRUB_PAUSE_FACTOR`] times as long as a scrub.
const SCRUB_PAUSE: Duration = Duration::from_secs(10);
const SCRUB_PAUSE_FACTOR: u32 = 200;
/// A stall during a scrub must not suspend the next for hours.
const SCRUB_PAUSE_MAX: Duration = Duration::from_secs(600);
/// How many seconds ahead an expiry is announced.
pub(crate) const EXPIRY_NOTICE_SECS: u64 = 30 * 86_400;

/// What a master needs to start.
#[derive(Clone)]
pub(crate) struct Subject {
    /// `None` if the registry is in memory.
    pub(crate) registry: Option<PathBuf>,
    /// `None` if the cluster is not managed.
    pub(crate) keyring: Option<Keyring>,
    pub(crate) has_backups: bool,
}

pub(crate) struct SelfCheck {
    master: LocalMaster,
    subject: Subject,
}

impl Process for SelfCheck {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let Subject { registry, keyring, has_backups } = &self.subject;
        if registry.is_none() {
            return;
        } else if keyring.is_some() && !has_backups {
            self.master.report(Fault::NoBackups, Some("its master has no --backup_dir".to_owned()));
        }
        self.check(ctx);
        ctx.delay(SCRUB_PAUSE, Self::scrub);
    }
}

impl SelfCheck {
    pub(crate) fn new(master: LocalMaster, subject: Subject) -> SelfCheck {
        SelfCheck { master, subject }
    }

    fn check(&mut self, ctx: &mut Context<Self>) {
        let (Subject { registry, keyring, .. }, now) = (self.subject.clone(), Timestamp::of(ctx.wall_time()));
        let faults = ctx.try_blocking(move || {
            [
                (Fault::Disk, registry.and_then(|it| full_disk(&it))),
                (Fault::Keys, keyring.as_ref().and_then(|it| Some(it.check_store().err()?.to_string()))),
                (Fault::CaExpiry, keyring.as_ref().and_then(|it| ca_expiry(it, now))),
            ]
        });
        ctx.then(faults, |this, faults, ctx| {
            faults.into_iter().flatten().for_each(|(fault, why)| this.master.report(fault, why));
            ctx.delay(INTERVAL, Self::check);
        });
    }

    fn scrub(&mut self, ctx: &mut Context<Self>) {
        let (registry, started) = (self.subject.registry.clone(), ctx.now());
        let damage = ctx.try_blocking(move || mesos_registry::scrub(&registry?));
        ctx.then(damage, move |this, damage, ctx| {
            this.master.report(Fault::Log, damage.ok().flatten());
            ctx.delay(scrub_pause(ctx.now() - started), Self::scrub);
        });
    }
}

/// Returns the pause after a scrub that has taken `duration`.
pub(crate) fn scrub_pause(duration: Duration) -> Duration {
    (duration * SCRUB_PAUSE_FACTOR).clamp(SCRUB_PAUSE, SCRUB_PAUSE_MAX)
}

fn full_disk(registry: &Path) -> Option<String> {
    let lack = mesos_registry::disk_shortage(registry, 1)?;
    let reserve_mb = mesos_registry::reserve_bytes(registry) >> 20;
    Some(format!("{} has {lack}, and a reserve of {reserve_mb} MB", registry.display()))
}

fn ca_expiry(keyring: &Keyring, now: Timestamp) -> Option<String> {
    let certificate = NodeCertificate::parse(keyring.get().authority.anchor().pem()).ok()?;
    let end = Timestamp::default().after_secs(certificate.expires_at);
    (end.secs_since(now) < EXPIRY_NOTICE_SECS).then(|| format!("it is valid until {end}"))
}
