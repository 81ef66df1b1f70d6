//! Reads and writes the checkpoints of dynamic reservations and persistent volumes.
//!
//! Apache Mesos 1.4 to 1.7 keeps them in `resources.info`. Later versions add `resources_and_operations.state`, and
//! still write the old file for a rollback; see Apache's `src/slave/state.cpp`. This agent also writes both, so that it can
//! take turns with any of these versions in one work directory.
//!
//! `--strict=false` does not apply here: an agent without its reservations would offer their disks to every role.

use std::path::{Path, PathBuf};

use mesos_api::error::with_causes;
use mesos_api::internal::ResourceState;
use mesos_api::resources::{Resources, downgrade};
use mesos_api::v1::{OperationState, Resource};
use mesos_checkpoint::{CheckpointError, Disk, Layout, Write, is_mount, parse_records};
use prost::Message;

use crate::error::ReservationsError;

/// Returns the write of `resources.info`, in the format from before reservation refinement where that is possible.
pub(crate) fn write_for_rollback(layout: &Layout, mut resources: Vec<Resource>) -> Write {
    for resource in &mut resources {
        // A refined reservation stays in the new format, as in Apache Mesos.
        let _ = downgrade(resource);
    }
    Write::messages(layout.resources_info(), &resources).durable()
}

/// Reads the reservations, the volumes and the unacknowledged operations of an agent that has the resources `total`. Blocks.
pub(crate) fn read(
    disk: &dyn Disk,
    layout: &Layout,
    total: &Resources,
) -> Result<ResourceState, ReservationsError> {
    let (state_path, info_path) = (layout.resource_state(), layout.resources_info());
    for target in [&state_path, &info_path].map(|path| path.with_extension("target")) {
        if disk.read(&target)?.is_some() {
            return Err(ReservationsError::Unfinished(target));
        }
    }
    let state = match records::<ResourceState>(disk, &state_path, "ResourceState")? {
        Some(states) => Some(
            states
                .into_iter()
                .next()
                .ok_or_else(|| CheckpointError::Truncated { path: state_path.clone() })?,
        ),
        None => None,
    };
    let info = records::<Resource>(disk, &info_path, "Resource")?;
    let info = info.map(|resources| upgraded(&resources, &info_path)).transpose()?;
    let Some(ResourceState { mut operations, resources }) = state else {
        let info = info.unwrap_or_default();
        // An operator may have filled a `MOUNT` disk, so it counts only if the checkpoint seems to be lost.
        let mounts =
            info.is_empty().then(|| mount_disks_with_data(disk, layout, total)).into_iter().flatten();
        let unknown = volumes_with_data(disk, layout, total).filter(|it| !has_volume(layout, &info, it));
        refuse_unknown(disk, layout, unknown.chain(mounts).next())?;
        return Ok(ResourceState { operations: Vec::new(), resources: info.to_messages() });
    };
    let resources = upgraded(&resources, &state_path)?;
    // Apache Mesos checkpoints an operation before it applies it. Reconciliation reports such an operation as dropped.
    operations.retain(|it| it.latest_status.state() != OperationState::OperationPending);
    let mut state = ResourceState { operations, resources: resources.to_messages() };
    let repair = match info {
        Some(info) if info == resources => return Ok(state),
        // After a rollback to Apache Mesos 1.7 or older, only `resources.info` has changed.
        Some(info) if disk.modified(&info_path) > disk.modified(&state_path) => {
            state = ResourceState { operations: Vec::new(), resources: info.to_messages() };
            Write::message(state_path, &state).durable()
        }
        info => {
            // This agent moves a volume away before it drops the record.
            let was_known = |it: &PathBuf| info.as_ref().is_some_and(|info| has_volume(layout, info, it));
            let with_data =
                volumes_with_data(disk, layout, total).chain(mount_disks_with_data(disk, layout, total));
            let mut dropped = with_data.filter(was_known);
            refuse_unknown(disk, layout, dropped.find(|it| !has_volume(layout, &resources, it)))?;
            write_for_rollback(layout, state.resources.clone())
        }
    };
    // A full disk must not keep the agent from recovering its tasks.
    if let Err(error) = disk.write(&repair) {
        tracing::warn!(
            error = with_causes(&error),
            "an Apache Mesos agent would find outdated reservations here"
        );
    }
    Ok(state)
}

/// Reads all records of a file, if it exists. The file is replaced atomically, so no crash explains a partial record.
fn records<M: Message + Default>(
    disk: &dyn Disk,
    path: &Path,
    kind: &'static str,
) -> Result<Option<Vec<M>>, CheckpointError> {
    let Some(bytes) = disk.read(path)? else { return Ok(None) };
    Ok(Some(parse_records(path, &bytes, kind)?))
}

fn upgraded(resources: &[Resource], path: &Path) -> Result<Resources, ReservationsError> {
    Resources::try_from(resources)
        .map_err(|source| ReservationsError::Invalid { path: path.to_owned(), source })
}

fn has_volume(layout: &Layout, resources: &Resources, path: &Path) -> bool {
    resources.iter().any(|it| layout.volume(it).is_some_and(|it| it == path))
}

/// Fails if there is such a volume, unless an operator has accepted that.
fn refuse_unknown(
    disk: &dyn Disk,
    layout: &Layout,
    volume: Option<PathBuf>,
) -> Result<(), ReservationsError> {
    let consent = layout.resources_info().with_file_name("ignore_unknown_volumes");
    match volume {
        Some(volume) if disk.read(&consent)?.is_none() => {
            Err(ReservationsError::UnknownVolume { volume, consent })
        }
        _ => Ok(()),
    }
}

/// Lists the volumes with data on the root disk and on `PATH` disks.
fn volumes_with_data(disk: &dyn Disk, layout: &Layout, total: &Resources) -> impl Iterator<Item = PathBuf> {
    let children = |directory: PathBuf| {
        disk.list(&directory).unwrap_or_default().into_iter().map(move |name| directory.join(name))
    };
    let roots = std::iter::once(layout.volumes()).chain(total.iter().filter_map(|it| layout.volumes_on(it)));
    // An empty directory remains if an agent crashes before its first checkpoint.
    roots
        .flat_map(children)
        .flat_map(children)
        .filter(|volume| !disk.list(volume).is_ok_and(|it| it.is_empty()))
}

fn mount_disks_with_data(
    disk: &dyn Disk,
    layout: &Layout,
    total: &Resources,
) -> impl Iterator<Item = PathBuf> {
    let has_data = |root: &PathBuf| {
        disk.list(root).unwrap_or_default().iter().any(|name| name != "lost+found" && name != "volumes")
    };
    total.iter().filter(|it| is_mount(it)).map(|it| layout.disk(it)).filter(has_data)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::{Duration, SystemTime};

    use mesos_api::v1::Operation;
    use mesos_checkpoint::{FileSystem, read_records};

    use super::*;

    struct WorkDir {
        directory: tempfile::TempDir,
        layout: Layout,
    }

    impl WorkDir {
        fn new() -> WorkDir {
            let directory = tempfile::tempdir().unwrap();
            WorkDir { layout: Layout::new(directory.path().join("agent")), directory }
        }

        fn read_with(&self, total: &Resources) -> Result<ResourceState, ReservationsError> {
            read(&FileSystem { directory: self.layout.work_dir().to_owned() }, &self.layout, total)
        }

        fn read(&self) -> Result<ResourceState, ReservationsError> {
            self.read_with(&Resources::new())
        }

        fn write_state(&self, resources: Vec<Resource>, operations: Vec<Operation>, secs: u64) {
            write_at(
                &Write::message(self.layout.resource_state(), &ResourceState { operations, resources }),
                secs,
            );
        }

        fn write_info(&self, resources: &[Resource], secs: u64) {
            write_at(&Write::messages(self.layout.resources_info(), resources), secs);
        }
    }

    fn write_at(write: &Write, secs: u64) {
        write.perform().unwrap();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(secs);
        fs::File::open(write.path()).unwrap().set_modified(time).unwrap();
    }

    fn disk_with(fields: &str) -> Resource {
        let json = format!(r#"{{"name":"disk","type":"SCALAR","scalar":{{"value":9}},{fields}}}"#);
        mesos_api::json::from_slice(json.as_bytes()).unwrap()
    }

    fn old_format(role: &str) -> Resource {
        disk_with(&format!(r#""role":"{role}","reservation":{{"principal":"ops"}}"#))
    }

    fn new_format(role: &str) -> Resource {
        disk_with(&format!(r#""reservations":[{{"type":"DYNAMIC","role":"{role}","principal":"ops"}}]"#))
    }

    #[test]
    fn the_checkpoint_of_apache_1_7_is_upgraded() {
        let it = WorkDir::new();
        let refined =
            disk_with(r#""reservations":[{"type":"DYNAMIC","role":"x"},{"type":"DYNAMIC","role":"x/y"}]"#);
        it.write_info(&[old_format("db"), refined.clone()], 1);
        let resources = it.read().unwrap().resources;
        assert_eq!(resources, [new_format("db"), refined.clone()]);
        write_for_rollback(&it.layout, resources).perform().unwrap();
        let written = read_records::<Resource>(&it.layout.resources_info(), "Resource").unwrap();
        assert_eq!(written, [old_format("db"), refined]);
    }

    #[test]
    fn the_newer_of_two_checkpoints_replaces_the_other() {
        for (info_secs, expected) in [(1, "state"), (2, "state"), (3, "info")] {
            let it = WorkDir::new();
            it.write_state(vec![new_format("state")], Vec::new(), 2);
            it.write_info(&[old_format("info")], info_secs);
            assert_eq!(it.read().unwrap().resources, [new_format(expected)]);
            let other =
                if expected == "info" { it.layout.resources_info() } else { it.layout.resource_state() };
            fs::remove_file(other).unwrap();
            assert_eq!(it.read().unwrap().resources, [new_format(expected)]);
        }
    }

    #[test]
    fn an_operation_that_apache_has_not_applied_is_dropped() {
        let it = WorkDir::new();
        let [pending, finished] =
            [OperationState::OperationPending, OperationState::OperationFinished].map(|state| {
                let mut operation = Operation::default();
                operation.latest_status.state = state.into();
                operation
            });
        it.write_state(Vec::new(), vec![pending, finished.clone()], 1);
        assert_eq!(it.read().unwrap().operations, [finished]);
    }

    #[test]
    fn a_damaged_checkpoint_is_an_error_and_stays_on_disk() {
        let partial = 9_u32.to_ne_bytes().to_vec();
        let cases = [
            (Layout::resource_state as fn(&Layout) -> PathBuf, Vec::new()),
            (Layout::resource_state, partial.clone()),
            (Layout::resources_info, partial),
        ];
        for (path, bytes) in cases {
            let it = WorkDir::new();
            Write::Replace { path: path(&it.layout), bytes: bytes.clone() }.perform().unwrap();
            assert!(matches!(it.read(), Err(ReservationsError::Damaged(_))));
            assert_eq!(fs::read(path(&it.layout)).unwrap(), bytes);
        }
        let it = WorkDir::new();
        it.write_info(&[old_format("..")], 1);
        assert!(matches!(it.read(), Err(ReservationsError::Invalid { .. })));
    }

    #[test]
    fn an_unfinished_change_of_apache_is_an_error() {
        for name in ["resources.target", "resources_and_operations.target"] {
            let it = WorkDir::new();
            let target = it.layout.resources_info().with_file_name(name);
            Write::marker(target.clone()).perform().unwrap();
            assert!(matches!(it.read(), Err(ReservationsError::Unfinished(path)) if path == target));
        }
    }

    #[test]
    fn a_volume_with_data_needs_a_checkpoint() {
        for root in ["agent", "data"] {
            let it = WorkDir::new();
            let data = it.directory.path().join("data");
            let source = format!(r#""disk":{{"source":{{"type":"PATH","path":{{"root":{data:?}}}}}}}"#);
            let total = Resources::from_checked([&disk_with(&source)]);
            let ledger = it.directory.path().join(root).join("volumes/roles/db/ledger");
            fs::create_dir_all(&ledger).unwrap();
            assert!(it.read_with(&total).is_ok());
            fs::write(ledger.join("rows"), "1").unwrap();
            let Err(ReservationsError::UnknownVolume { volume, consent }) = it.read_with(&total) else {
                panic!("the volume in `{root}` was not found");
            };
            assert_eq!(volume, ledger);
            it.write_info(&[], 1);
            assert!(it.read_with(&total).is_err(), "an empty checkpoint explains nothing");
            Write::marker(consent).perform().unwrap();
            assert_eq!(it.read_with(&total).unwrap().resources, []);
        }
    }

    #[test]
    fn a_mount_disk_with_data_needs_a_checkpoint() {
        let it = WorkDir::new();
        let data = it.directory.path().join("data");
        let source = format!(r#""disk":{{"source":{{"type":"MOUNT","mount":{{"root":{data:?}}}}}}}"#);
        let total = Resources::from_checked([&disk_with(&source)]);
        fs::create_dir_all(data.join("lost+found")).unwrap();
        assert!(it.read_with(&total).is_ok());
        fs::write(data.join("rows"), "1").unwrap();
        assert!(
            matches!(it.read_with(&total), Err(ReservationsError::UnknownVolume { volume, .. }) if volume == data)
        );
        let volume = source.replacen(
            '{',
            r#"{"persistence":{"id":"v"},"volume":{"container_path":"v","mode":"RW"},"#,
            1,
        );
        it.write_info(&[disk_with(&format!(r#""role":"db","reservation":{{}},{volume}"#))], 1);
        assert!(it.read_with(&total).is_ok());
        it.write_state(Vec::new(), Vec::new(), 2);
        assert!(matches!(it.read_with(&total), Err(ReservationsError::UnknownVolume { .. })));
    }

    #[test]
    fn a_checkpoint_does_not_drop_a_volume_with_data() {
        let it = WorkDir::new();
        let fields = r#""role":"db","reservation":{},"disk":{"persistence":{"id":"v"},"volume":{"container_path":"v","mode":"RW"}}"#;
        it.write_info(&[disk_with(fields)], 1);
        it.write_state(Vec::new(), Vec::new(), 2);
        Write::text(it.layout.volumes().join("db/v/rows"), "1").perform().unwrap();
        assert!(matches!(it.read(), Err(ReservationsError::UnknownVolume { .. })));
    }
}
