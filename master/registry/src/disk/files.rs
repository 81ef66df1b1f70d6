//! Small files next to the Raft log: backups and lineage markers.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use mesos_detector::Lineage;

use super::LogError;

/// The file in a registry's directory that names the lineage that superseded the registry.
pub(crate) const FENCED: &str = "fenced";

/// Atomically creates or replaces a file with mode 0600, and fsyncs the file and its directory. Blocks.
///
/// # Errors
///
/// Any I/O error. No partial file is left.
pub fn write_private(path: &Path, contents: &[u8]) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let temporary = path.with_extension("part");
    // Left by a crash. If it cannot be removed, `create_new` reports that.
    let _ = fs::remove_file(&temporary);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    file.write_all(contents)
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, &path))
        .inspect_err(|_| _ = fs::remove_file(&temporary))?;
    File::open(path.parent().unwrap_or(&path))?.sync_all()
}

pub(super) fn disk_error(doing: &'static str, path: &Path, source: io::Error) -> LogError {
    LogError::Disk { file: path.into(), doing, source: Arc::new(source) }
}

pub(crate) fn write_lineage(path: &Path, lineage: Lineage) -> Result<(), LogError> {
    write_private(path, format!("{lineage}\n").as_bytes()).map_err(|source| disk_error("write", path, source))
}

/// Returns `None` if the file does not exist.
pub(crate) fn read_lineage(path: &Path) -> Result<Option<Lineage>, LogError> {
    let parse = |text: String| Lineage::parse(&text).ok_or_else(|| io::Error::other("it has no lineage"));
    match fs::read_to_string(path).and_then(parse) {
        Ok(lineage) => Ok(Some(lineage)),
        Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(disk_error("read", path, source)),
    }
}
