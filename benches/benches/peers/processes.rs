//! The descendants of this process: the daemons of a system, its supervisors, and the instances of its service.

use std::collections::BTreeMap;
use std::io;

/// The program that an instance runs.
const INSTANCE: &str = "sleep";

/// Returns the PID and the name of each descendant. See proc_pid_stat(5).
fn descendants() -> io::Result<Vec<(u32, String)>> {
    let mut children: BTreeMap<u32, Vec<(u32, String)>> = BTreeMap::new();
    let parse = |stat: &str| {
        let (pid, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        Some((rest.split(' ').nth(1)?.parse().ok()?, (pid.parse().ok()?, name.to_owned())))
    };
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let stat = std::fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        if let Some((parent, child)) = parse(&stat) {
            children.entry(parent).or_default().push(child);
        }
    }
    let (mut found, mut parents) = (Vec::new(), vec![std::process::id()]);
    while let Some(parent) = parents.pop() {
        let of_parent = children.remove(&parent).unwrap_or_default();
        parents.extend(of_parent.iter().map(|(pid, _)| *pid));
        found.extend(of_parent);
    }
    Ok(found)
}

pub(crate) fn n_instances() -> io::Result<usize> {
    Ok(descendants()?.iter().filter(|(_, name)| name == INSTANCE).count())
}

/// Returns the proportional set size (PSS) of all descendants but the instances, in bytes.
pub(crate) fn overhead_bytes() -> io::Result<f64> {
    let pss = |pid: u32| {
        let rollup = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
        let kib = rollup.lines().find_map(|line| line.strip_prefix("Pss:"))?;
        kib.trim_end_matches("kB").trim().parse::<f64>().ok()
    };
    let others = descendants()?.into_iter().filter(|(_, name)| name != INSTANCE);
    Ok(others.filter_map(|(pid, _)| pss(pid)).sum::<f64>() * 1024.0)
}
