//! Applies a container's rlimits, capabilities and no_new_privs.

use caps::{CapSet, Capability};
use mesos_api::v1::r_limit_info::r_limit::Type;
use nix::sys::prctl::{set_keepcaps, set_no_new_privs};
use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};

use crate::host::error::{LaunchError, step};
use crate::plan::{LaunchPlan, ProcessLimit};

pub(super) fn limit(limits: &[ProcessLimit]) -> nix::Result<()> {
    for (kind, values) in limits {
        let resource = match Type::try_from(*kind).unwrap_or_default() {
            Type::RlmtAs => Resource::RLIMIT_AS,
            Type::RlmtCore => Resource::RLIMIT_CORE,
            Type::RlmtCpu => Resource::RLIMIT_CPU,
            Type::RlmtData => Resource::RLIMIT_DATA,
            Type::RlmtFsize => Resource::RLIMIT_FSIZE,
            Type::RlmtLocks => Resource::RLIMIT_LOCKS,
            Type::RlmtMemlock => Resource::RLIMIT_MEMLOCK,
            Type::RlmtMsgqueue => Resource::RLIMIT_MSGQUEUE,
            Type::RlmtNice => Resource::RLIMIT_NICE,
            Type::RlmtNofile => Resource::RLIMIT_NOFILE,
            Type::RlmtNproc => Resource::RLIMIT_NPROC,
            Type::RlmtRss => Resource::RLIMIT_RSS,
            Type::RlmtRtprio => Resource::RLIMIT_RTPRIO,
            Type::RlmtRttime => Resource::RLIMIT_RTTIME,
            Type::RlmtSigpending => Resource::RLIMIT_SIGPENDING,
            Type::RlmtStack => Resource::RLIMIT_STACK,
            Type::Unknown => continue,
        };
        let [soft, hard] = values.unwrap_or([RLIM_INFINITY; 2]);
        setrlimit(resource, soft, hard)?;
    }
    Ok(())
}

/// Drops every capability that the plan does not grant. Calls `switch_user` in the middle, while CAP_SETUID
/// is still held. See capabilities(7).
pub(super) fn drop_privileges(
    plan: &LaunchPlan,
    switch_user: impl FnOnce() -> Result<(), LaunchError>,
) -> Result<(), LaunchError> {
    let Some(granted) = &plan.capabilities else {
        switch_user()?;
        return apply_no_new_privs(plan);
    };
    let set = |numbers: &[u8]| -> caps::CapsHashSet {
        caps::all().into_iter().filter(|it| numbers.contains(&it.index())).collect()
    };
    let (effective, bounding) = (set(&granted.effective), set(&granted.bounding));
    let changing =
        |error: caps::errors::CapsError| step("drop capabilities")(std::io::Error::other(error.to_string()));
    // Probe the supported capabilities instead of reading `/proc`, which a volume may shadow by now.
    for capability in caps::runtime::thread_all_supported() {
        if !bounding.contains(&capability) {
            caps::drop(None, CapSet::Bounding, capability).map_err(changing)?;
        }
    }
    // Without keepcaps, setuid(2) would clear the permitted set.
    set_keepcaps(true).map_err(step("keep capabilities"))?;
    switch_user()?;
    // The order matters: each set constrains the next.
    let wanted: caps::CapsHashSet =
        effective.iter().copied().filter(|it: &Capability| bounding.contains(it)).collect();
    caps::set(None, CapSet::Effective, &wanted).map_err(changing)?;
    caps::set(None, CapSet::Permitted, &wanted).map_err(changing)?;
    // Root keeps its capabilities across execve(2) anyway, and must not pass them on to the user that it switches to
    // (CVE-2022-24769).
    let inherited = if nix::unistd::geteuid().is_root() { caps::CapsHashSet::new() } else { wanted };
    caps::set(None, CapSet::Inheritable, &inherited).map_err(changing)?;
    // The kernel has just removed every other capability from the ambient set.
    inherited.iter().try_for_each(|it| caps::raise(None, CapSet::Ambient, *it)).map_err(changing)?;
    apply_no_new_privs(plan)
}

fn apply_no_new_privs(plan: &LaunchPlan) -> Result<(), LaunchError> {
    // With its own files at well-known paths, a container could trick setuid binaries such as `su`.
    let has_own_files = plan.root.is_some() || plan.mounts.iter().any(|mount| mount.inside.is_none());
    // In a team's user namespace, such a binary gains nothing on the host.
    if plan.no_new_privileges || has_own_files && plan.team_ids().is_none() {
        set_no_new_privs().map_err(step("set no_new_privs"))?;
    }
    Ok(())
}
