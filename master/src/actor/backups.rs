//! Scheduled backups: the leader writes the registry to `--backup_dir`, and deletes the oldest backups.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use libprocess::Context;
use mesos_api::Timestamp;
use mesos_detector::Lineage;
use mesos_registry::{Backup, write_private};

use super::Master;

/// The delay after a failure, unless `--backup_interval` is shorter.
const RETRY: Duration = Duration::from_secs(5);
/// A backup that takes longer is reported until it completes. A network file system may hang without an error.
const SLOW: Duration = Duration::from_secs(10);

impl Master {
    /// Writes a backup and schedules the next backup. Does nothing without `--backup_dir`.
    pub(super) fn back_up(&mut self, ctx: &mut Context<Self>) {
        let Some(directory) = self.setup.backups.backup_dir.clone() else { return };
        let backup = ctx.dispatch(&self.registrar, |registrar, ctx| registrar.backup(ctx));
        ctx.then(backup, move |master, backup, ctx| match backup {
            Ok(Some(backup)) => master.write_backup(backup, directory, ctx),
            // The lease has expired. Either it is renewed, or this actor terminates.
            _ => _ = ctx.delay(RETRY, Self::back_up),
        });
    }

    fn write_backup(&self, backup: Backup, directory: PathBuf, ctx: &mut Context<Self>) {
        let (keep, interval) = (self.setup.backups.backup_keep.get(), *self.setup.backups.backup_interval);
        let place = format!("`{}` on {}", directory.display(), self.cluster.info.hostname());
        let hangs = format!("writing to {place} takes more than {} s", SLOW.as_secs());
        let slow = ctx.timeout(SLOW, move |master, _| master.set_backup_failure(Some(hangs)));
        let saved = ctx.blocking(move || save(&backup, &directory, keep));
        ctx.then(saved, move |master, saved, ctx| {
            slow.cancel();
            let error = saved.unwrap_or_else(|error| Err(io::Error::other(error))).err();
            ctx.delay(if error.is_some() { interval.min(RETRY) } else { interval }, Self::back_up);
            master.set_backup_failure(error.map(|error| format!("cannot write to {place}: {error}")));
        });
    }

    fn set_backup_failure(&mut self, failure: Option<String>) {
        if let Some(why) = failure.as_ref().filter(|_| failure != self.backup_failure) {
            tracing::error!(why, "a scheduled backup failed");
        }
        self.backup_failure = failure;
        self.version += 1;
    }
}

/// Writes `TIME_LINEAGE_INDEX.backup`, then deletes the expired backups. Blocks.
fn save(backup: &Backup, directory: &Path, keep: usize) -> io::Result<()> {
    // Creating the directory would hide an unmounted disk.
    if !fs::exists(directory)? {
        return Err(io::Error::other("the directory does not exist; mount its disk, or create it"));
    }
    let time = Timestamp(backup.taken_at_ms).to_string().replace(['-', ':'], "");
    let path = directory.join(format!("{time}_{}_{}.backup", backup.lineage(), backup.index));
    write_private(&path, &backup.encode())?;
    tracing::info!(path = %path.display(), "wrote a backup");
    let names = fs::read_dir(directory)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    expired(names, backup.lineage(), keep)
        .into_iter()
        .try_for_each(|name| fs::remove_file(directory.join(name)))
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
