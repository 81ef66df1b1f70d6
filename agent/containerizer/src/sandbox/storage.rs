//! Verifies that the storage of a persistent volume is present, so that no task starts without its data.
//!
//! The records are in the work directory and not in the volume, because programs such as PostgreSQL's `initdb`
//! require an empty directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use mesos_api::resources::Resources;
use mesos_api::v1::Resource;
use mesos_checkpoint::{CheckpointError, DiskMatch, Layout, Write, is_mount};

/// Why a persistent volume cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageError {
    #[error("a persistent volume is missing; mount the disk of `{path}`")]
    Missing { path: PathBuf, source: io::Error },
    #[error(
        "the disk `{root}` is not mounted, or was replaced; mount it, or delete `{record}` to start with an empty disk"
    )]
    OtherDisk { root: PathBuf, record: PathBuf },
    #[error(
        "the disk at `{root}` has data that may belong to another volume; mount the right disk. Only if this disk is a copy \
         of the volume, write `{identity}` to `{record}`"
    )]
    UnknownData { root: PathBuf, identity: String, record: PathBuf },
    #[error("the disk `{root}` is not mounted; mount it")]
    NotMounted { root: PathBuf },
    #[error(
        "`{root}` should have the volume of an earlier agent, but is empty and not a mount point; mount the disk, or create the \
         directory `{records}` to start with an empty volume"
    )]
    InheritedEmpty { root: PathBuf, records: PathBuf },
    #[error("the disk at `{root}` belongs at another mount point, according to `{record}`; mount it there")]
    Misplaced { root: PathBuf, record: PathBuf },
    #[error("the disk `{root}` has data, but a new volume needs an empty disk; move the data away")]
    NotEmpty { root: PathBuf },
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
            Some(root) if is_mount(volume) => {
                verify_disk(layout, &root, volume.persistence().map_or("", |it| &it.id))?
            }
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
fn verify_disk(layout: &Layout, root: &Path, volume_id: &str) -> Result<(), StorageError> {
    let disk = layout.mount_disk(root, volume_id);
    let found = disk.identify().map_err(|source| StorageError::Missing { path: root.to_owned(), source })?;
    let unreadable = |source| CheckpointError::Read { path: root.to_owned(), source };
    let (state, is_mounted) = (disk.check().map_err(unreadable)?, disk.is_mounted().map_err(unreadable)?);
    if state != DiskMatch::Same {
        if !is_mounted && disk.mounted.exists() {
            return Err(StorageError::NotMounted { root: disk.root });
        }
        if let Some(record) = disk.other_record() {
            return Err(StorageError::Misplaced { root: disk.root, record });
        }
    }
    let has_data = || disk.has_data().map_err(unreadable);
    let is_new = disk.unused.exists();
    match state {
        DiskMatch::Different | DiskMatch::Unrecorded if !is_new && has_data()? => {
            return Err(StorageError::UnknownData {
                root: disk.root,
                identity: found,
                record: disk.identity,
            });
        }
        DiskMatch::Different => {
            return Err(StorageError::OtherDisk { root: disk.root, record: disk.identity });
        }
        _ if is_new && has_data()? => return Err(StorageError::NotEmpty { root: disk.root }),
        DiskMatch::Inherited if !is_mounted && !has_data()? => {
            let records = disk.identity.with_file_name("");
            return Err(StorageError::InheritedEmpty { root: disk.root, records });
        }
        DiskMatch::Same if !is_new => {}
        // Each volume gets a new label, so that an image of the disk's previous volume does not match.
        DiskMatch::Same | DiskMatch::Unrecorded | DiskMatch::Inherited => {
            let labeled = disk.write_label(&uuid::Uuid::new_v4().to_string());
            labeled.map_err(|source| CheckpointError::Write { path: root.to_owned(), source })?;
            Write::text(disk.identity.clone(), disk.identify().map_err(unreadable)?).durable().perform()?;
        }
    }
    if is_mounted && !disk.mounted.exists() {
        Write::marker(disk.mounted).durable().perform()?;
    }
    if is_new {
        Write::Remove { path: disk.unused }.durable().perform()?;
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
        let Err(StorageError::InheritedEmpty { records, .. }) = verify_disk(&layout, &root, "v") else {
            panic!("a bare mount point was taken for the volume");
        };
        fs::create_dir_all(records).unwrap();
        verify_disk(&layout, &root, "v").unwrap();
        assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
        fs::rename(&root, dir.path().join("old")).unwrap();
        fs::create_dir(&root).unwrap();
        assert!(matches!(verify_disk(&layout, &root, "v"), Err(StorageError::OtherDisk { .. })));
        fs::remove_file(layout.mount_disk(&root, "v").identity).unwrap();
        verify_disk(&layout, &root, "v").unwrap();
    }

    #[test]
    fn deleting_the_record_does_not_adopt_the_data_of_another_disk() {
        let dir = tempfile::tempdir().unwrap();
        let (layout, root) = (Layout::new(dir.path().join("agent")), dir.path().join("disk"));
        Write::marker(root.join("inherited")).perform().unwrap();
        verify_disk(&layout, &root, "v").unwrap();
        fs::rename(&root, dir.path().join("old")).unwrap();
        Write::marker(root.join("other")).perform().unwrap();
        assert!(matches!(verify_disk(&layout, &root, "v"), Err(StorageError::UnknownData { .. })));
        fs::remove_file(layout.mount_disk(&root, "v").identity).unwrap();
        let Err(StorageError::UnknownData { identity, record, .. }) = verify_disk(&layout, &root, "v") else {
            panic!("the disk was adopted");
        };
        fs::write(record, identity + "\n").unwrap();
        verify_disk(&layout, &root, "v").unwrap();
    }

    #[test]
    #[ignore = "needs root: cargo xtask privileged"]
    fn deleting_the_record_adopts_neither_a_swapped_disk_nor_the_bare_mount_point() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path().join("agent"));
        let [a, b] = ["a", "b"].map(|name| dir.path().join(name));
        for root in [&a, &b] {
            fs::create_dir(root).unwrap();
            Write::marker(layout.mount_disk(root, "v").unused).perform().unwrap();
            verify_disk(&layout, root, "v").unwrap();
        }
        fs::rename(&b, &a).unwrap();
        let disk = layout.mount_disk(&a, "v");
        fs::remove_file(disk.identity).unwrap();
        assert!(matches!(verify_disk(&layout, &a, "v"), Err(StorageError::Misplaced { .. })));
        Write::marker(disk.mounted).perform().unwrap();
        assert!(matches!(verify_disk(&layout, &a, "v"), Err(StorageError::NotMounted { .. })));
    }

    #[test]
    fn a_new_volume_does_not_take_over_the_data_of_another() {
        let dir = tempfile::tempdir().unwrap();
        let (layout, root) = (Layout::new(dir.path().join("agent")), dir.path().join("disk"));
        for id in ["db", "new"] {
            Write::marker(layout.mount_disk(&root, id).unused).perform().unwrap();
        }
        fs::create_dir_all(root.join("lost+found")).unwrap();
        verify_disk(&layout, &root, "db").unwrap();
        fs::write(root.join("rows"), "").unwrap();
        assert!(matches!(verify_disk(&layout, &root, "new"), Err(StorageError::NotEmpty { .. })));
        verify_disk(&layout, &root, "db").unwrap();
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
