//! The files exposed under `/files`: executor sandboxes and the agent's log.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesos_auth::Action;
use mesos_auth::grant::Grant;
use mesos_checkpoint::Layout;
use mesos_containerizer::runtime::volumes::volume_at;
use mesos_http::files;
use mesos_http::files::{ConfinedPath, MayRead, PathResolver};
use nix::unistd::{Uid, User};

use crate::actor::Agent;

/// The path of the log under `/files`.
pub(super) const LOG: &str = "/slave/log";
/// `AGENT/frameworks/FRAMEWORK/executors/EXECUTOR/runs/CONTAINER`
const SANDBOX_PARTS: usize = 7;

impl Agent {
    /// Returns a resolver for the log and for sandboxes, by real path or as
    /// `/frameworks/F/executors/E/runs/latest`.
    pub(crate) fn path_resolver(&self) -> PathResolver {
        let layout = self.workload.settings.layout.clone();
        let log = files::one(LOG, self.flags.external_log_file.clone());
        Arc::new(move |path: &str| log(path).or_else(|| resolve_path(&layout, path)))
    }

    /// Lists the virtual paths: the log, each sandbox, and the two names of each executor's latest sandbox.
    pub(crate) fn virtual_paths(&self) -> impl Fn() -> Vec<String> + Send + Sync + use<> {
        let layout = self.workload.settings.layout.clone();
        move || {
            let below =
                |path: PathBuf| std::fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path());
            let id = std::fs::read_link(layout.latest_agent()).unwrap_or_default();
            let agent = layout.work_dir().join("slaves").join(id);
            let executors = below(agent.join("frameworks")).flat_map(|it| below(it.join("executors")));
            let names = |executor: PathBuf| {
                let short =
                    executor.strip_prefix(&agent).map(|it| Path::new("/").join(it).join("runs/latest"));
                below(executor.join("runs")).chain(short.ok()).map(|it| it.display().to_string())
            };
            executors.flat_map(names).chain([LOG.to_owned()]).collect()
        }
    }

    /// Returns the authorization check for file reads. Access to a sandbox or volume is authorized against
    /// the user who owns it.
    pub(crate) fn may_read(&self) -> MayRead {
        let (security, log) = (self.security.clone(), self.flags.external_log_file.clone());
        let layout = self.workload.settings.layout.clone();
        Arc::new(move |client, path, place| {
            if let Some(grant) = Grant::of(client) {
                return is_granted(&layout, &grant, path, place);
            }
            let permissions = security.permissions(client.cloned());
            if !permissions.are_limited() {
                return true;
            }
            if log.as_ref() == Some(&place.path) {
                return permissions.allow(Action::AccessLog, None);
            }
            let owner = std::fs::metadata(&place.root).ok().map(|found| Uid::from_raw(found.uid()));
            let user = owner.and_then(|uid| User::from_uid(uid).ok().flatten()).map(|user| user.name);
            permissions.allow(Action::AccessSandbox, user.as_deref())
        })
    }
}

/// Returns whether `grant` covers a virtual path that leads to `place`. The resolver keeps `..` from leaving the sandbox.
fn is_granted(layout: &Layout, grant: &Grant, path: &str, place: &ConfinedPath) -> bool {
    let path = Path::new(path);
    match grant {
        Grant::Log => path == Path::new(LOG),
        Grant::Sandbox { volumes: false, .. } if place.root.starts_with(layout.volumes()) => false,
        Grant::Sandbox { framework_id, executor_id, .. } => {
            // The first component is the agent ID of a real path, or else the root.
            let parts = path.strip_prefix(layout.work_dir().join("slaves")).unwrap_or(path).iter().skip(1);
            parts.take(4).eq(["frameworks", framework_id.as_str(), "executors", executor_id.as_str()])
        }
        Grant::Exec { .. } | Grant::Standalone { .. } => false,
    }
}

fn resolve_path(layout: &Layout, path: &str) -> Option<ConfinedPath> {
    let sandboxes = layout.work_dir().join("slaves");
    let path = match path.strip_prefix("/frameworks/") {
        Some(_) => {
            let agent = std::fs::read_link(layout.latest_agent()).ok()?;
            sandboxes.join(agent).join(path.trim_start_matches('/'))
        }
        None => PathBuf::from(path),
    };
    let parts: Vec<_> = path.strip_prefix(&sandboxes).ok()?.iter().collect();
    let (sandbox, below) = parts.split_at_checked(SANDBOX_PARTS)?;
    let names = [(1, "frameworks"), (3, "executors"), (5, "runs")];
    if names.iter().any(|(at, name)| sandbox[*at] != *name) || sandbox.iter().any(|part| *part == "..") {
        return None;
    }
    let root = sandboxes.join(sandbox.iter().collect::<PathBuf>());
    // `..` is resolved without the filesystem, so that no answer tells which files exist outside the sandbox.
    let mut path = root.clone();
    for part in below {
        if *part != ".." {
            path.push(part);
        } else if path.pop() && !path.starts_with(&root) {
            return Some(ConfinedPath { root, path });
        }
    }
    Some(volume(layout, &root, &path).unwrap_or(ConfinedPath { root, path }))
}

/// Resolves a path that enters a persistent volume through the agent's symlink or the container's mount point.
fn volume(layout: &Layout, sandbox: &Path, path: &Path) -> Option<ConfinedPath> {
    let below: Vec<_> = path.strip_prefix(sandbox).ok()?.iter().collect();
    if below.is_empty() {
        return None;
    }
    let sandbox = sandbox.canonicalize().ok()?;
    let mut at = sandbox.clone();
    for (n, part) in below.iter().enumerate() {
        at.push(part);
        if let Some(root) = volume_at(&at, &layout.volumes()) {
            return Some(ConfinedPath { path: root.join(below[n + 1..].iter().collect::<PathBuf>()), root });
        }
        // Executors create symlinks to their tasks' sandboxes, which are inside their own sandbox.
        at = at.canonicalize().ok().filter(|it| it.starts_with(&sandbox))?;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_covers_one_executor() {
        let grant = Grant::Sandbox { framework_id: "F".into(), executor_id: "e".into(), volumes: false };
        let place = ConfinedPath { root: "/sandbox".into(), path: "/sandbox/stdout".into() };
        for (path, expected) in [
            ("/frameworks/F/executors/e/runs/latest/stdout", true),
            ("/var/lib/mesos/slaves/S0/frameworks/F/executors/e/runs/c", true),
            ("/frameworks/F/executors/e2/runs/latest", false),
            ("/frameworks/G/executors/e/runs/latest/frameworks/F/executors/e", false),
            (LOG, false),
        ] {
            assert_eq!(
                is_granted(&Layout::new(Path::new("/var/lib/mesos")), &grant, path, &place),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn only_sandboxes_may_be_read() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path());
        std::fs::create_dir_all(layout.latest_agent().parent().unwrap()).unwrap();
        std::os::unix::fs::symlink("S0", layout.latest_agent()).unwrap();
        let sandbox = "frameworks/F/executors/e/runs/latest";
        let real = directory.path().join("slaves/S0").join(sandbox);
        let expected = Some(ConfinedPath { root: real.clone(), path: real.join("a/b") });
        assert_eq!(resolve_path(&layout, &format!("/{sandbox}/a/b")), expected);
        assert_eq!(resolve_path(&layout, &format!("{}/a/b", real.display())), expected);
        let meta = directory.path().join("meta/slaves/S0").join(sandbox);
        for other in
            ["/etc/passwd", "/frameworks/F", "/frameworks/F/executors/e/runs", meta.to_str().unwrap()]
        {
            assert_eq!(resolve_path(&layout, other), None, "{other}");
        }
        assert_eq!(resolve_path(&layout, &format!("/{sandbox}/c/../a/b")), expected);
        assert_eq!(resolve_path(&layout, "/frameworks/../executors/e/runs/latest"), None);
        let above = Some(ConfinedPath { path: real.parent().unwrap().to_owned(), root: real });
        assert_eq!(resolve_path(&layout, &format!("/{sandbox}/../../../../../../../meta")), above);
    }

    #[test]
    fn a_symlink_of_the_task_does_not_lead_out_of_the_volumes() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().canonicalize().unwrap());
        let sandbox = layout.work_dir().join("slaves/S0/frameworks/F/executors/e/runs/c");
        let other = layout.volumes().join("roles/other/data");
        for path in [&sandbox, &other] {
            std::fs::create_dir_all(path).unwrap();
        }
        let resolve_through = |name: &str, target: PathBuf| {
            std::os::unix::fs::symlink(target, sandbox.join(name)).unwrap();
            resolve_path(&layout, &format!("{}/{name}/file", sandbox.display())).unwrap().root
        };
        assert_eq!(resolve_through("up", layout.volumes().join("..")), sandbox);
        // Root in an image owns its symlinks, as the agent does.
        let expected = if Uid::effective().is_root() { &sandbox } else { &other };
        assert_eq!(&resolve_through("across", other.clone()), expected);
    }
}
