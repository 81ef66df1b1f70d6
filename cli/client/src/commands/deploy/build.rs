//! `mesos deploy --build`: has the user's Docker or Podman build and push a stack's images, and pins their digests.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{Seek, Write};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use mesos_compose::{Build, Stack};

use crate::error::CommandError;

#[derive(Debug, Clone, Copy)]
enum Builder {
    Docker,
    Podman,
}

/// Builds each image once, and makes the specs name what was pushed.
pub(super) fn build_and_push(stack: &mut Stack) -> anyhow::Result<()> {
    let mut pushed: BTreeMap<&Build, String> = BTreeMap::new();
    for (id, build) in &stack.builds {
        let Some(image) = stack.services.get_mut(id).and_then(|it| it.template.image.as_mut()) else {
            continue;
        };
        image.name = match pushed.entry(build) {
            Entry::Occupied(entry) => entry.get().clone(),
            Entry::Vacant(entry) => {
                let builder = Builder::find()?;
                eprintln!("{id}: building {} with {}", image.name, builder.program());
                let result = builder.build(build).and_then(|built| builder.push(&built, &image.name));
                entry
                    .insert(
                        result.with_context(|| format!("nothing was deployed, because {id} has no image"))?,
                    )
                    .clone()
            }
        };
    }
    Ok(())
}

impl Builder {
    fn find() -> Result<Builder, CommandError> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_installed =
            |it: &Builder| std::env::split_paths(&path).any(|dir| dir.join(it.program()).is_file());
        let found = [Builder::Docker, Builder::Podman].into_iter().find(is_installed);
        found.ok_or_else(|| {
            CommandError::Usage("--build needs `docker` or `podman` on this machine".to_owned())
        })
    }

    fn program(self) -> &'static str {
        match self {
            Builder::Docker => "docker",
            Builder::Podman => "podman",
        }
    }

    /// Runs a subcommand with its output on stderr, because it is progress.
    fn run(self, verb: &str, arguments: &[&str], input: Stdio) -> anyhow::Result<()> {
        let mut command = Command::new(self.program());
        // An attestation has a time, so an unchanged image would get a new digest and be replaced.
        command.env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
        let status = command.arg(verb).args(arguments).stdin(input).stdout(std::io::stderr()).status();
        let status = status.with_context(|| format!("could not run `{}`", self.program()))?;
        ensure!(status.success(), "`{} {verb}` failed ({status})", self.program());
        Ok(())
    }

    /// Returns the image's ID.
    fn build(self, build: &Build) -> anyhow::Result<String> {
        let (scratch, mut dockerfile) = (tempfile::tempdir()?, tempfile::tempfile()?);
        dockerfile.write_all(build.inline_dockerfile.as_deref().unwrap_or_default().as_bytes())?;
        dockerfile.rewind()?;
        let file = scratch.path().join("id");
        let flag = format!("--iidfile={}", file.display());
        let arguments: Vec<_> = [&flag].into_iter().chain(&build.arguments).map(String::as_str).collect();
        self.run("build", &arguments, dockerfile.into())?;
        Ok(std::fs::read_to_string(file)?.trim().trim_start_matches("sha256:").to_owned())
    }

    /// Returns `REPOSITORY@DIGEST`. Each image has a tag of its own, so that the registry keeps it for a rollback.
    fn push(self, id: &str, repository: &str) -> anyhow::Result<String> {
        let tag = format!("{repository}:{id:.12}");
        self.run("tag", &[id, &tag], Stdio::null())?;
        if let Builder::Podman = self {
            let file = tempfile::NamedTempFile::new()?;
            self.run("push", &[&format!("--digestfile={}", file.path().display()), &tag], Stdio::null())?;
            return Ok(format!("{repository}@{}", std::fs::read_to_string(file.path())?.trim()));
        }
        self.run("push", &[&tag], Stdio::null())?;
        let output = Command::new(self.program())
            .args(["image", "inspect", "--format={{json .RepoDigests}}", &tag])
            .output()?;
        let names: Vec<String> =
            serde_json::from_slice(&output.stdout).context("`docker image inspect` failed")?;
        // Docker leaves out the name of its default registry.
        let own = [repository, repository.trim_start_matches("docker.io/")];
        let digest = names.iter().filter_map(|it| it.split_once('@')).find(|(name, _)| own.contains(name));
        Ok(format!("{repository}@{}", digest.with_context(|| format!("Docker knows no digest of {tag}"))?.1))
    }
}
