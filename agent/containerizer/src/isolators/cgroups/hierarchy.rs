//! Finds where the control groups of containers belong on this machine.
//!
//! In version 2 a group has either processes, or groups with limits. systemd starts the agent in the group of its unit, so it could not
//! restart the agent while containers are below that. They are in the group of a second unit, which is never restarted.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use cgroups_rs::fs::hierarchies::{UNIFIED_MOUNTPOINT, V1, V2, is_cgroup2_unified_mode};
use cgroups_rs::fs::{Cgroup, Hierarchy as _};

use super::files::Root;

/// Where the processes go that were in the delegated group.
const OTHERS: &str = "init";

/// The mounts of control groups. They are read once, because the list of all mounts grows with the containers.
pub(super) enum Hierarchy {
    V1(V1),
    V2,
}

impl Hierarchy {
    pub(super) fn find() -> Hierarchy {
        if is_cgroup2_unified_mode() { Hierarchy::V2 } else { Hierarchy::V1(V1::new()) }
    }

    /// The names of the kernel's controllers.
    pub(super) fn controllers(&self) -> BTreeSet<String> {
        match self {
            Hierarchy::V1(mounts) => mounts.subsystems().iter().map(|it| it.controller_name()).collect(),
            Hierarchy::V2 => controllers_of(Path::new(UNIFIED_MOUNTPOINT)),
        }
    }

    /// A handle. The group may not exist.
    pub(super) fn group(&self, path: &str, controllers: &[String]) -> Cgroup {
        let mounts: Box<dyn cgroups_rs::fs::Hierarchy> = match self {
            Hierarchy::V1(mounts) => Box::new(mounts.clone()),
            Hierarchy::V2 => Box::new(V2::new()),
        };
        Cgroup::load_with_specified_controllers(mounts, path, controllers.to_vec())
    }

    /// Makes the group around those of all containers. Returns its path in the hierarchy, and its directories.
    pub(super) fn make_root(&self, name: &str, controllers: &[String]) -> io::Result<(String, Vec<Root>)> {
        let open = |controller: String, path: &Path| -> io::Result<Root> {
            Ok(Root { controller, directory: File::open(path)?.into(), path: path.to_owned() })
        };
        let name = name.trim_matches('/');
        let path = if matches!(self, Hierarchy::V2) { delegated(name)? } else { name.to_owned() };
        let group = self.group(&path, controllers);
        group.create().map_err(io::Error::other)?;
        if !group.v2() {
            let roots =
                group.subsystems().iter().map(|it| open(it.controller_name(), it.to_controller().path()));
            return Ok((path, roots.collect::<io::Result<_>>()?));
        }
        let root = open(String::new(), &Path::new(UNIFIED_MOUNTPOINT).join(&path))?;
        Ok((path, vec![root]))
    }
}

/// The controllers that a group of version 2 has.
pub(super) fn controllers_of(group: &Path) -> BTreeSet<String> {
    let names = fs::read_to_string(group.join("cgroup.controllers")).unwrap_or_default();
    names.split_whitespace().map(str::to_owned).collect()
}

/// The path of the group with this name, inside the group that is delegated to the agent.
fn delegated(name: &str) -> io::Result<String> {
    let top = Path::new(UNIFIED_MOUNTPOINT);
    let own = fs::read_to_string("/proc/self/cgroup")?;
    let unit = own.lines().find_map(|line| line.strip_prefix("0::/")?.strip_suffix(".service"));
    let unit = unit.map(|unit| format!("{unit}-containers.service")).filter(|unit| top.join(unit).is_dir());
    // Containers of an agent without the second unit may still run.
    if let Some(unit) = unit.filter(|_| !top.join(name).is_dir()) {
        vacate(&top.join(&unit))?;
        return Ok(format!("{unit}/{name}"));
    }
    // The top group of the machine has no type, and may have processes. That of a container is an ordinary one.
    if top.join("cgroup.type").exists() {
        vacate(top)?;
    }
    Ok(name.to_owned())
}

/// Moves the processes of a group to one inside it.
fn vacate(group: &Path) -> io::Result<()> {
    // They may fork meanwhile.
    for _ in 0..100 {
        let processes = fs::read_to_string(group.join("cgroup.procs"))?;
        if processes.is_empty() {
            return Ok(());
        }
        fs::create_dir_all(group.join(OTHERS))?;
        for pid in processes.lines() {
            match fs::write(group.join(OTHERS).join("cgroup.procs"), pid) {
                Err(error) if error.raw_os_error() == Some(nix::libc::ESRCH) => {}
                moved => moved?,
            }
        }
    }
    Err(io::Error::other(format!("processes stay in `{}`", group.display())))
}
