//! Starts the fetcher, confined like the container that it fetches for.
//!
//! The fetcher has the container's user, cgroups, rlimits, capabilities and seccomp profiles, and private PID and IPC
//! namespaces. In a managed cluster, its root filesystem has only the sandbox, its sources and [`SYSTEM_PATHS`].
//! It never enters the task's image and it uses the host's network, so a task must have no say in which programs it runs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use libprocess::Future;
use mesos_supervisor::{Exit, Spec};
use nix::unistd::geteuid;

use super::settings::ContainerizerSettings;
use super::start::{launch, plan, title};
use crate::host::environment::DEFAULT_PATH;
use crate::plan::{
    Access, Capabilities, Cgroup, ContainerConfig, FetchRequest, Item, LaunchPlan, Mount, Namespace,
    Preparation, ProcessLimit, Profile, Run,
};
use crate::sandbox::{SandboxError, chown_to, failed, make_private, outputs, owner_of};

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

/// What name resolution, TLS and `curl` need from the host.
const SYSTEM_PATHS: &[&str] = &[
    "/bin",
    "/dev/null",
    "/dev/urandom",
    "/etc/ca-certificates",
    "/etc/crypto-policies",
    "/etc/gai.conf",
    "/etc/hosts",
    "/etc/ld.so.cache",
    "/etc/nsswitch.conf",
    "/etc/pki",
    "/etc/resolv.conf",
    "/etc/ssl",
    "/lib",
    "/lib64",
    "/usr",
    "/var/lib/ca-certificates",
];

/// The sandbox's path in the fetcher's own root filesystem.
const SANDBOX: &str = "/sandbox";

/// The restrictions of a container that also apply to its fetcher.
#[derive(Debug, Clone, Default)]
pub(crate) struct Confinement {
    cgroups: Vec<Cgroup>,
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

/// Starts the fetcher for a container's URIs, as a nested container, and returns its exit. Blocks until it has started.
pub(crate) fn fetch(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    confinement: Confinement,
    items: Vec<Item>,
) -> Result<Future<Exit>, SandboxError> {
    start(settings, config, Some(config.id.to_string()), confinement, items, None)
}

/// The fetcher's output goes to `errors`, or else to the sandbox's files.
fn start(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    parent: Option<String>,
    Confinement { cgroups, limits, capabilities, seccomp }: Confinement,
    items: Vec<Item>,
    errors: Option<File>,
) -> Result<Future<Exit>, SandboxError> {
    let owner = owner_of(config)?;
    let volumes = config.resources.iter().filter_map(|it| it.disk.as_ref()?.volume.as_ref());
    let linked = volumes.filter(|_| !settings.has("filesystem/linux"));
    let mut request = FetchRequest {
        linked_volumes: linked.map(|it| PathBuf::from(&it.container_path)).collect(),
        items,
        // The fetcher's working directory is the sandbox. Its user may be unable to traverse the absolute
        // path.
        sandbox: ".".into(),
        frameworks_home: settings.fetcher.frameworks_home.clone(),
        hadoop_home: settings.fetcher.hadoop_home.clone(),
        keeps_query: settings.fetcher.keeps_query,
        stall_seconds: settings.fetcher.stall.as_secs().max(1),
    };
    // The Hadoop client, which is a privilege, may have its JVM and its configuration anywhere on the host.
    let has_own_root = settings.separates_teams
        && settings.has("filesystem/linux")
        && geteuid().is_root()
        && !request.needs_hadoop();
    let own_root = has_own_root.then(|| mounts(settings, config, &mut request));
    let mut plan = LaunchPlan {
        environment: environment(&settings.fetcher.environment, &config.environment),
        cgroups,
        limits,
        capabilities,
        seccomp,
        no_new_privileges: true,
        ..plan(settings, config, owner.as_ref(), Run::Fetch(request))?
    };
    if let Some(mounts) = own_root {
        // The launcher covers this directory with a tmpfs, in its own namespace. No source is below it.
        plan.root = Some(settings.layout.meta());
        plan.directory = SANDBOX.into();
        plan.namespaces.push(Namespace::Mount);
        plan.mounts = mounts;
    }
    if settings.has("namespaces/pid") {
        plan.namespaces.extend([Namespace::Pid, Namespace::Mount]);
        plan.mounts.push(Mount::file_system("proc", "/proc", "").read_only());
    }
    if settings.has("namespaces/ipc") {
        plan.namespaces.push(Namespace::Ipc);
    }
    let outputs = match errors {
        Some(file) => [file.try_clone().map_err(failed("`stderr`"))?.into(), file.into()],
        None => outputs(config, BTreeMap::new(), owner.as_ref())?,
    };
    // No container ID has a slash.
    let name = format!("{}/fetcher", config.id);
    let spec = Spec { name: name.clone(), parent, title: title("fetch", config), ..Spec::default() };
    let fetcher = launch(settings, spec, &plan, outputs, None)?;
    settings.supervisor.start(&name);
    Ok(fetcher.events.exited)
}

/// Like [`fetch`], into a directory of the cache, which is created for the user.
pub(crate) fn fetch_to_cache(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    confinement: Confinement,
    items: Vec<Item>,
    errors: Option<File>,
) -> Result<Future<Exit>, SandboxError> {
    let owner = owner_of(config)?;
    let making = || failed(format!("`{}`", config.sandbox.display()));
    fs::create_dir_all(&config.sandbox).map_err(making())?;
    make_private(&config.sandbox)?;
    chown_to(&config.sandbox, owner.as_ref())?;
    start(settings, config, None, confinement, items, errors)
}

/// Returns the contents of the fetcher's own root filesystem, and points `request` to the mounted sources.
fn mounts(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    request: &mut FetchRequest,
) -> Vec<Mount> {
    let of_operator = ["SSL_CERT_DIR", "SSL_CERT_FILE"]
        .into_iter()
        .filter_map(|name| settings.fetcher.environment.get(name));
    let certificates = of_operator.flat_map(|paths| paths.split(':'));
    let system = SYSTEM_PATHS.iter().copied().chain(certificates).map(Path::new);
    let mut mounts: Vec<_> = system
        .filter(|path| path.is_absolute() && path.exists())
        .map(|path| Mount::bind(path, path).read_only())
        .collect();
    mounts.push(Mount::bind(&config.sandbox, SANDBOX));
    for (n, item) in request.items.iter_mut().enumerate() {
        let Some(source) = item.host_path(request.frameworks_home.as_deref()) else { continue };
        let target = Path::new("/sources").join(n.to_string()).join(source.file_name().unwrap_or_default());
        mounts.push(Mount { access: Access::User, ..Mount::bind(source, &target).read_only() });
        item.mounted = Some(target);
        if let Some(tree) = &mut item.extracted {
            let source = std::mem::replace(tree, Path::new("/extracted").join(n.to_string()));
            mounts.push(Mount { access: Access::User, ..Mount::bind(source, &*tree).read_only() });
        }
    }
    mounts
}

fn environment(
    of_operator: &BTreeMap<String, String>,
    of_task: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut all = of_operator.clone();
    all.entry("PATH".to_owned()).or_insert_with(|| DEFAULT_PATH.to_owned());
    let passed =
        of_task.iter().filter(|(name, _)| TASK_VARIABLES.iter().any(|it| it.eq_ignore_ascii_case(name)));
    // The task's `HTTP_PROXY` also overrides the agent's `http_proxy`.
    all.retain(|name, _| !passed.clone().any(|(it, _)| it.eq_ignore_ascii_case(name)));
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
