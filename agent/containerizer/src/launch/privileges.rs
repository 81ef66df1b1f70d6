//! What the processes of a container may do: limits, capabilities, and no way to more.

use api::v1::r_limit_info::r_limit::Type;
use caps::{CapSet, Capability};
use nix::sys::prctl::{set_keepcaps, set_no_new_privs};
use nix::sys::resource::{RLIM_INFINITY, Resource, setrlimit};

use super::error::{LaunchError, step};
use super::{LaunchPlan, ProcessLimit};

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

/// Gives up all rights that the plan does not grant, and the user in between.
pub(super) fn give_up(
    plan: &LaunchPlan,
    take_on_user: impl FnOnce() -> Result<(), LaunchError>,
) -> Result<(), LaunchError> {
    let Some(granted) = &plan.capabilities else {
        take_on_user()?;
        return refuse_more(plan);
    };
    let set = |numbers: &[u8]| -> caps::CapsHashSet {
        caps::all().into_iter().filter(|it| numbers.contains(&it.index())).collect()
    };
    let (effective, bounding) = (set(&granted.effective), set(&granted.bounding));
    let changing = |error: caps::errors::CapsError| {
        step("give up capabilities")(std::io::Error::other(error.to_string()))
    };
    // Not read from `/proc`, which a volume may cover by now.
    for capability in caps::runtime::thread_all_supported() {
        if !bounding.contains(&capability) {
            caps::drop(None, CapSet::Bounding, capability).map_err(changing)?;
        }
    }
    // They would go with the user.
    set_keepcaps(true).map_err(step("keep capabilities"))?;
    take_on_user()?;
    // In this order, as each set allows the next one.
    let wanted: caps::CapsHashSet =
        effective.iter().copied().filter(|it: &Capability| bounding.contains(it)).collect();
    caps::set(None, CapSet::Effective, &wanted).map_err(changing)?;
    caps::set(None, CapSet::Permitted, &wanted).map_err(changing)?;
    caps::set(None, CapSet::Inheritable, &wanted).map_err(changing)?;
    caps::set(None, CapSet::Ambient, &wanted).map_err(changing)?;
    refuse_more(plan)
}

fn refuse_more(plan: &LaunchPlan) -> Result<(), LaunchError> {
    // With files of its own at well-known places, a container could make programs like `su` believe anything.
    let has_own_files = plan.root.is_some() || plan.mounts.iter().any(|mount| mount.inside.is_none());
    if plan.no_new_privileges || has_own_files {
        set_no_new_privs().map_err(step("refuse new privileges"))?;
    }
    Ok(())
}
