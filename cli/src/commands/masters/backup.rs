//! `mesos admin masters backup`.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use mesos_master::Backup;

use crate::client::Client;
use crate::output::{counted, outln, reserve_stdout_for};
use crate::output_file::{OutputFile, is_descriptor};

const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Downloads a backup from the leader and verifies it. Returns it with its encoding.
pub(super) fn download(client: &Client) -> anyhow::Result<(Backup, Vec<u8>)> {
    let attempt = || {
        let mut bytes = Vec::new();
        let mut body = client.open("/master/masters/backup")?;
        body.set_read_timeout(Some(READ_TIMEOUT))?;
        body.read_to_end(&mut bytes).context("the download of the backup was interrupted")?;
        Ok(bytes)
    };
    let bytes = super::retry(attempt, |_| true)?;
    Ok((Backup::decode(&bytes).context("the leader sent an unusable backup")?, bytes))
}

pub(super) fn save(client: &Client, path: &Path) -> anyhow::Result<ExitCode> {
    let path = if path == Path::new("-") { Path::new("/dev/stdout") } else { path };
    reserve_stdout_for(Some(path));
    let mut file = OutputFile::create(path, 0o600)?;
    let (backup, bytes) = download(client)?;
    let failed = || format!("could not write `{}`", path.display());
    file.write_all(&bytes).with_context(failed)?;
    file.commit()?;
    if path.is_file() && !is_descriptor(path) {
        for file_or_directory in path.canonicalize().with_context(failed)?.ancestors().take(2) {
            File::open(file_or_directory).and_then(|it| it.sync_all()).with_context(failed)?;
        }
    }
    let agents = counted(backup.registry().admitted().len() as f64, "agent");
    outln!(
        "saved and verified {}: log index {}, {agents}, {} bytes",
        path.display(),
        backup.index,
        bytes.len()
    );
    Ok(ExitCode::SUCCESS)
}

/// Warns if `file` is a scheduled backup whose directory has backups of another cluster. The newest file may then be from
/// a rehearsal, or from a master that started with an empty registry.
pub(super) fn warn_of_other_clusters(file: &Path) {
    if let Some(other) = newest_of_other_cluster(file) {
        eprintln!(
            "mesos: warning: `{other}` in the same directory is from another cluster. One of the two may be from a rehearsal, or \
             from a master that had lost its registry. Check that you chose the right backup before you start the master"
        );
    }
}

fn newest_of_other_cluster(file: &Path) -> Option<String> {
    // The name is `TIME_CLUSTER-GENERATION_INDEX.backup`.
    fn cluster(name: &str) -> Option<&str> {
        Some(name.strip_suffix(".backup")?.split('_').nth(1)?.split_once('-')?.0)
    }
    let file = std::path::absolute(file).ok()?;
    let own = cluster(file.file_name()?.to_str()?)?;
    let names =
        std::fs::read_dir(file.parent()?).ok()?.filter_map(|it| it.ok()?.file_name().into_string().ok());
    names.filter(|name| cluster(name).is_some_and(|it| it != own)).max()
}

#[cfg(test)]
mod tests {
    use mesos_detector::Lineage;

    use super::*;

    #[test]
    fn only_backups_of_another_cluster_cause_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let write = |cluster, generation| {
            let name = format!("2026_{}_1.backup", Lineage { cluster, generation });
            std::fs::write(dir.path().join(&name), "").unwrap();
            name
        };
        let own = dir.path().join(write(1, 0));
        write(1, 7);
        assert_eq!(newest_of_other_cluster(&own), None);
        let other = write(2, 0);
        assert_eq!(newest_of_other_cluster(&own), Some(other));
    }
}
