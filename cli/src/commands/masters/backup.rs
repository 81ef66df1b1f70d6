//! `mesos masters backup`.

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
