//! Verifies that the storage of a persistent volume is present, so that no task starts without its data.
//!
//! The records are in the work directory and not in the volume, because programs such as PostgreSQL's `initdb`
//! require an empty directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use mesos_api::resources::Resources;
use mesos_api::v1::Resource;
use mesos_checkpoint::{CheckpointError, Layout, Write, is_mount};

/// Why a persistent volume cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageError {
    #[error("a persistent volume is missing; mount the disk of `{path}`")]
    Missing { path: PathBuf, source: io::Error },
    #[error(
        "the disk `{root}` is not mounted, or was replaced; mount it, or delete `{record}` to use it as it is"
    )]
    OtherDisk { root: PathBuf, record: PathBuf },
    #[error("the disk `{root}` still has the data of a destroyed volume; empty it, and delete `{marker}`")]
    NotErased { root: PathBuf, marker: PathBuf },
    #[error("could not prepare a persistent volume")]
    Checkpoint(#[from] CheckpointError),
}

/// Verifies the volumes in `resources` that are not in `attached`, and records their first use. Blocks on I/O.
pub(crate) fn verify_storage(
    layout: &Layout,
    resources: &[Resource],
    attached: &[Resource],
) -> Result<(), StorageError> {
    let attached: Vec<_> =
        Resources::from_checked(attached).iter().filter_map(|it| layout.volume(it)).collect();
    for volume in Resources::from_checked(resources).iter() {
        match layout.volume(volume).filter(|path| !attached.contains(path)) {
            Some(root) if is_mount(volume) => verify_disk(layout, &root)?,
            Some(path) => verify_directory(layout, &path)?,
            None => {}
        }
    }
    Ok(())
}

fn metadata(path: &Path) -> Result<fs::Metadata, StorageError> {
    fs::metadata(path).map_err(|source| StorageError::Missing { path: path.to_owned(), source })
}

/// Only a volume that no task has used yet may be created: it has no data to lose.
fn verify_directory(layout: &Layout, path: &Path) -> Result<(), StorageError> {
    let marker = layout.new_volume(path);
    if marker.exists() {
        Write::Directory { path: path.to_owned() }.durable().perform()?;
        Write::Remove { path: marker }.durable().perform()?;
    }
    metadata(path).map(drop)
}

/// A mount point exists with or without its disk, so the first use records which disk is there.
fn verify_disk(layout: &Layout, root: &Path) -> Result<(), StorageError> {
    let disk = layout.mount_disk(root);
    let found = disk.identify().map_err(|source| StorageError::Missing { path: root.to_owned(), source })?;
    if !disk.is_present().map_err(|source| CheckpointError::Read { path: disk.identity.clone(), source })? {
        return Err(StorageError::OtherDisk { root: disk.root, record: disk.identity });
    }
    if disk.not_erased.exists() {
        return Err(StorageError::NotErased { root: disk.root, marker: disk.not_erased });
    }
    if !disk.identity.exists() {
        Write::text(disk.identity, found).durable().perform()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_stays_empty_and_its_replacement_needs_consent() {
        let dir = tempfile::tempdir().unwrap();
        let (layout, root) = (Layout::new(dir.path().join("agent")), dir.path().join("disk"));
        fs::create_dir(&root).unwrap();
        verify_disk(&layout, &root).unwrap();
        assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
        fs::rename(&root, dir.path().join("old")).unwrap();
        fs::create_dir(&root).unwrap();
        assert!(matches!(verify_disk(&layout, &root), Err(StorageError::OtherDisk { .. })));
        fs::remove_file(layout.mount_disk(&root).identity).unwrap();
        verify_disk(&layout, &root).unwrap();
        Write::marker(layout.mount_disk(&root).not_erased).perform().unwrap();
        assert!(matches!(verify_disk(&layout, &root), Err(StorageError::NotErased { .. })));
    }

    #[test]
    fn a_directory_is_created_only_before_its_first_use() {
        let dir = tempfile::tempdir().unwrap();
        let (layout, path) = (Layout::new(dir.path()), dir.path().join("data"));
        Write::marker(layout.new_volume(&path)).perform().unwrap();
        fs::write(&path, "makes mkdir fail").unwrap();
        assert!(matches!(verify_directory(&layout, &path), Err(StorageError::Checkpoint(_))));
        fs::remove_file(&path).unwrap();
        verify_directory(&layout, &path).unwrap();
        fs::remove_dir(&path).unwrap();
        assert!(matches!(verify_directory(&layout, &path), Err(StorageError::Missing { .. })));
    }
}
