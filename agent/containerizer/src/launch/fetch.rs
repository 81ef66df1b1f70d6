//! Starts the fetcher, confined like the container that it fetches for.
//!
//! The fetcher has the container's user, cgroups, rlimits, capabilities and seccomp profiles, and private PID and IPC
//! namespaces. It sees the host's filesystem and network, because it needs the cache, the CA certificates and the
//! Hadoop client. A task must therefore have no say in which programs the fetcher runs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;

use super::sandbox::{SandboxError, chown_to, failed, make_private, outputs, owner_of};
use super::start::{launch, plan};
use super::{Capabilities, LaunchPlan, Mount, Namespace, Preparation, ProcessLimit, Profile, Run};
use crate::environment::DEFAULT_PATH;
use crate::fetcher::{FetchRequest, Item};
use crate::{ContainerConfig, ContainerizerSettings};

/// The only variables of a task that reach the fetcher, in either case. Others, such as `PATH`, `LD_PRELOAD` and
/// `HADOOP_OPTS`, select code.
const TASK_VARIABLES: &[&str] = &[
    "ALL_PROXY",
    "AWS_ACCESS_KEY_ID",
    "AWS_REGION",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "FTP_PROXY",
    "HADOOP_USER_NAME",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
];

/// The restrictions of a container that also apply to its fetcher.
#[derive(Debug, Clone, Default)]
pub(crate) struct Confinement {
    cgroups: Vec<PathBuf>,
    limits: Vec<ProcessLimit>,
    capabilities: Option<Capabilities>,
    seccomp: Vec<Profile>,
}

impl Confinement {
    pub(crate) fn of(container: &Preparation) -> Confinement {
        Confinement {
            cgroups: container.cgroups.clone(),
            limits: container.limits.clone(),
            capabilities: container.capabilities.clone(),
            seccomp: container.seccomp.clone(),
        }
    }
}

/// Spawns the fetcher for the command's URIs and returns its pid. Blocks until it has started. `cached` holds
/// the cache path, if any, for each URI. The fetcher's stderr is `errors`, or else the sandbox's `stderr`.
pub(crate) fn fetch(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    Confinement { cgroups, limits, capabilities, seccomp }: Confinement,
    cached: &[Option<PathBuf>],
    errors: Option<File>,
) -> Result<u32, SandboxError> {
    let owner = owner_of(config)?;
    let cached = cached.iter().cloned().chain(std::iter::repeat(None));
    let items = config.command.uris.iter().zip(cached);
    let request = FetchRequest {
        items: items.map(|(uri, cached)| Item { cached, ..Item::from(uri) }).collect(),
        // The fetcher's working directory is the sandbox. Its user may be unable to traverse the absolute
        // path.
        sandbox: ".".into(),
        frameworks_home: settings.fetcher.frameworks_home.clone(),
        hadoop_home: settings.fetcher.hadoop_home.clone(),
        stall_seconds: settings.fetcher.stall.as_secs().max(1),
    };
    let mut plan = LaunchPlan {
        environment: environment(&settings.fetcher.environment, &config.environment),
        cgroups,
        limits,
        capabilities,
        seccomp,
        no_new_privileges: true,
        ..plan(settings, config, owner.as_ref(), Run::Fetch(request))
    };
    if settings.has("namespaces/pid") {
        plan.namespaces.extend([Namespace::Pid, Namespace::Mount]);
        plan.mounts.push(Mount::file_system("proc", "/proc", "").read_only());
    }
    if settings.has("namespaces/ipc") {
        plan.namespaces.push(Namespace::Ipc);
    }
    let outputs = outputs(config, errors.into_iter().map(|file| (2, file.into())).collect(), owner.as_ref())?;
    let mut fetcher = launch(settings, config, "fetch", &plan, outputs)?;
    let pid = fetcher.pid;
    fetcher
        .start_program()
        .map_err(|source| SandboxError::Start { program: settings.launcher.clone(), source })?;
    Ok(pid)
}

/// Spawns the fetcher for a download into the cache. Several containers may wait for it, so it is in none of their
/// cgroups.
pub(crate) fn fetch_to_cache(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    errors: Option<File>,
) -> Result<u32, SandboxError> {
    let owner = owner_of(config)?;
    let making = || failed(format!("`{}`", config.sandbox.display()));
    fs::create_dir_all(&config.sandbox).map_err(making())?;
    make_private(&config.sandbox)?;
    chown_to(&config.sandbox, owner.as_ref())?;
    fetch(settings, config, Confinement::default(), &[], errors)
}

fn environment(
    of_operator: &BTreeMap<String, String>,
    of_task: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut all = of_operator.clone();
    all.entry("PATH".to_owned()).or_insert_with(|| DEFAULT_PATH.to_owned());
    let passed =
        of_task.iter().filter(|(name, _)| TASK_VARIABLES.iter().any(|it| it.eq_ignore_ascii_case(name)));
    all.extend(passed.map(|(name, value)| (name.clone(), value.clone())));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_cannot_choose_the_programs_of_the_fetcher() {
        let set = |names: &[&str]| {
            names.iter().map(|name| ((*name).to_owned(), ".".to_owned())).collect::<BTreeMap<_, _>>()
        };
        let all = environment(&set(&["JAVA_HOME"]), &set(&["PATH", "LD_PRELOAD", "BASH_ENV", "https_proxy"]));
        assert_eq!(all.keys().collect::<Vec<_>>(), ["JAVA_HOME", "PATH", "https_proxy"]);
        assert_eq!(all["PATH"], DEFAULT_PATH);
    }
}
