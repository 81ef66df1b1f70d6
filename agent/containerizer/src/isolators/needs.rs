//! What isolators need of the machine, and how to get it.

use std::path::Path;

use crate::containers::launch::{is_administrator, may_separate};
use crate::flags::LauncherKind;

enum Need {
    /// The agent runs as root.
    Root,
    /// It may also make namespaces and mounts.
    Administrator,
    /// It may, or each container may do so for itself.
    Namespaces,
    /// A file of `/proc`, and the option of the kernel that it comes with.
    Kernel(&'static str, &'static str),
    /// Something that is checked when the isolator is made.
    Other(&'static str),
}
use Need::{Administrator, Kernel, Namespaces, Other, Root};

const MOUNTS: Need = Other("filesystem/linux");

/// Each isolator, what it does, and what it needs.
const NEEDS: &[(&str, &str, &[Need])] = &[
    ("cgroups/all", "all of cgroups/* that the machine has", &[Root]),
    ("cgroups/blkio", "counts the use of disks", &[Root, Other("the controller blkio or io")]),
    ("cgroups/cpu", "limits processor time", &[Root, Other("the controller cpu")]),
    ("cgroups/cpuset", "a group for choosing cores", &[Root, Other("the controller cpuset")]),
    ("cgroups/devices", "only harmless devices", &[Root, Other("the controller devices or BPF")]),
    ("cgroups/hugetlb", "a group for huge pages", &[Root, Other("the controller hugetlb")]),
    ("cgroups/mem", "limits memory", &[Root, Other("the controller memory")]),
    ("cgroups/perf_event", "a group for perf", &[Root, Other("the controller perf_event")]),
    ("cgroups/pids", "limits processes", &[Root, Other("the controller pids")]),
    ("disk/du", "measures disk space", &[]),
    ("disk/xfs", "limits disk space", &[Root, Other("XFS with prjquota")]),
    ("docker/runtime", "images of Docker and OCI", &[Namespaces, MOUNTS]),
    ("environment_secret", "secrets as variables; always on", &[]),
    ("filesystem/linux", "mounts of its own", &[Namespaces]),
    ("filesystem/posix", "persistent volumes as links", &[]),
    ("gpu/nvidia", "GPUs of its own", &[Other("cgroups/devices"), Other("the driver of NVIDIA")]),
    ("linux/capabilities", "limits what root may do", &[Root]),
    ("linux/nnp", "no program gains rights", &[]),
    (
        "linux/seccomp",
        "limits system calls",
        &[Kernel("sys/kernel/seccomp/actions_avail", "SECCOMP_FILTER"), Other("--seccomp_config_dir")],
    ),
    ("namespaces/ipc", "hides shared memory", &[Namespaces, Kernel("self/ns/ipc", "IPC_NS"), MOUNTS]),
    ("namespaces/pid", "hides processes", &[Namespaces, Kernel("self/ns/pid", "PID_NS"), MOUNTS]),
    (
        "network/cni",
        "networks of its own",
        &[
            Root,
            Administrator,
            Kernel("self/ns/net", "NET_NS"),
            Kernel("self/ns/uts", "UTS_NS"),
            MOUNTS,
            Other("plugins of CNI"),
        ],
    ),
    ("network/ports", "only its own ports", &[]),
    ("posix/cpu", "measures processor time", &[]),
    ("posix/mem", "measures memory", &[]),
    ("posix/rlimits", "limits of setrlimit", &[]),
    ("volume/host_path", "directories of the machine", &[MOUNTS]),
    ("volume/image", "images as volumes", &[MOUNTS, Other("docker/runtime")]),
    ("volume/sandbox_path", "directories of sandboxes", &[MOUNTS]),
    ("volume/secret", "secrets as files", &[Namespaces, MOUNTS]),
];

fn of(isolator: &str) -> &'static [Need] {
    NEEDS.iter().find(|it| it.0 == isolator).map_or(&[], |it| it.2)
}

/// Whether the launcher makes namespaces for this isolator.
pub(super) fn namespaces(isolator: &str) -> bool {
    of(isolator).iter().any(|need| matches!(need, Administrator | Namespaces))
}

/// The launcher for these isolators. The error says why the `chosen` one does not work here.
pub(crate) fn launcher(chosen: Option<LauncherKind>, isolation: &str) -> Result<LauncherKind, String> {
    match chosen {
        Some(LauncherKind::Linux) if !is_administrator() && !may_separate() => {
            Err("`linux` needs root with SYS_ADMIN, or namespaces for users; `posix` needs neither"
                .to_owned())
        }
        Some(chosen) => Ok(chosen),
        None if is_administrator() || isolation.split(',').any(|name| namespaces(name.trim())) => {
            Ok(LauncherKind::Linux)
        }
        None => Ok(LauncherKind::Posix),
    }
}

/// The long help of `--isolation`.
pub(crate) fn help() -> String {
    let words = |need: &Need| match need {
        Root => "root".to_owned(),
        Administrator => "SYS_ADMIN".to_owned(),
        Namespaces => "root or user namespaces".to_owned(),
        Kernel(_, option) => format!("CONFIG_{option}"),
        Other(what) => (*what).to_owned(),
    };
    let mut help = "The isolators, separated by commas (docs/containers.md):\n".to_owned();
    for (name, purpose, needs) in NEEDS {
        help += &format!("\n{name:20} {purpose}");
        if !needs.is_empty() {
            help += &format!(". Needs {}", needs.iter().map(words).collect::<Vec<_>>().join(", "));
        }
    }
    help
}

/// A machine with an agent.
pub(super) struct Host<'a> {
    pub(super) is_root: bool,
    pub(super) is_administrator: bool,
    pub(super) may_separate: fn() -> bool,
    pub(super) proc: &'a Path,
}

impl Host<'_> {
    pub(super) fn this() -> Host<'static> {
        Host {
            is_root: nix::unistd::geteuid().is_root(),
            is_administrator: is_administrator(),
            may_separate,
            proc: Path::new("/proc"),
        }
    }

    /// What an isolator needs and this machine does not have.
    pub(super) fn lacks(&self, isolator: &str) -> Option<String> {
        let missing = of(isolator).iter().find(|need| !match need {
            Root => self.is_root,
            Administrator => self.is_administrator,
            Namespaces => self.is_administrator || (self.may_separate)(),
            Kernel(file, _) => self.proc.join(file).exists(),
            Other(_) => true,
        })?;
        let what = match missing {
            Root => "an agent that runs as root".to_owned(),
            Namespaces if !self.is_root => {
                "an agent that runs as root, or a kernel that gives namespaces to all users: see `sysctl -a -r userns`"
                    .to_owned()
            }
            Administrator | Namespaces => {
                "the capability SYS_ADMIN: if the agent is in a container, that one has to be privileged"
                    .to_owned()
            }
            Kernel(_, option) => format!("a kernel with CONFIG_{option}"),
Other(what) => (*what).to_owned(),
        };
        Some(format!("`{isolator}` needs {what}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_isolator_says_what_it_lacks() {
        let proc = tempfile::tempdir().unwrap();
        let host = |is_root, is_administrator| Host {
            is_root,
            is_administrator,
            may_separate: || false,
            proc: proc.path(),
        };
        for &(isolator, _, needs) in NEEDS.iter().filter(|it| !it.2.is_empty()) {
            let lacks = |is_root, is_administrator| {
                host(is_root, is_administrator).lacks(isolator).unwrap_or_default()
            };
            if matches!(needs[0], Root) {
                assert!(lacks(false, false).ends_with("runs as root"), "{isolator}");
            }
            if matches!(needs[0], Namespaces) {
                assert!(lacks(false, false).contains("or a kernel that"), "{isolator}");
                let host = Host { may_separate: || true, ..host(false, false) };
                assert!(!host.lacks(isolator).unwrap_or_default().contains("root"), "{isolator}");
            }
            if needs.iter().any(|it| matches!(it, Administrator | Namespaces)) {
                assert!(lacks(true, false).contains("SYS_ADMIN"), "{isolator}");
            }
            for need in needs {
                let Kernel(file, option) = need else { continue };
                assert!(lacks(true, true).ends_with(option), "{isolator}");
                let file = proc.path().join(file);
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::fs::write(file, "").unwrap();
            }
            assert_eq!(host(true, true).lacks(isolator), None);
        }
        assert_eq!(host(false, false).lacks("posix/cpu"), None);
    }
}
