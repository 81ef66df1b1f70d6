//! Reads Compose files for `mesos deploy`, and decides which group and secret store their stack uses.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::{ArgAction, Args};
use mesos_auth::directory::secrets::{CLUSTER_OWNER, SecretError, SecretName, SetSecret, VALUE_MAX};
use mesos_compose::{File, Options, Project, SecretStore, Stack, StackNetwork, Target};
use mesos_services_api::stacks::Plan;

use crate::client::{Client, percent_encode};
use crate::commands::services::DeploymentFlags;
use crate::error::{CommandError, is_missing};
use crate::output::counted;
use crate::tenancy;

#[derive(Args, Debug, Clone, Default, PartialEq)]
pub(super) struct ComposeFlags {
    /// Name of the stack. Defaults to `name` in the file, the file's directory, or the name in a program. A name without a slash
    /// places the stack in your default team (`mesos admin teams use`).
    #[arg(long = "stack", value_name = "[TEAM/]NAME")]
    stack: Option<String>,
    /// Read the variables of Compose files from this file instead of `.env`. Repeatable.
    #[arg(long = "env-file", value_name = "FILE", action = ArgAction::Append)]
    env_files: Vec<PathBuf>,
    /// Also deploy the Compose services with this profile. Repeatable.
    #[arg(long = "profile", value_name = "NAME", action = ArgAction::Append)]
    profiles: Vec<String>,
    /// Deploy only this service of the Compose files, and the services that it depends on. The others stay as they are. Repeatable.
    #[arg(long = "service", value_name = "NAME", action = ArgAction::Append, conflicts_with = "prune")]
    services: Vec<String>,
    /// Treat warnings about Compose files, and about the data in volumes, as errors.
    #[arg(long = "strict")]
    strict: bool,
    /// Resolve every tag again. By default, a service keeps its digest until its `image` changes, unless its tag is `latest` or it
    /// has `pull_policy: always`.
    #[arg(long = "pull")]
    pub(super) pull: bool,
    /// Build the images of the services with `build`, using Docker or Podman on this machine, and push them to the registry.
    #[arg(long = "build")]
    build: bool,
    /// Where --build pushes to. Defaults to the context's registry (`mesos contexts add NAME --registry`).
    #[arg(long = "registry", value_name = "HOST[/PATH]", value_parser = crate::contexts::registry)]
    registry: Option<String>,
}

/// A project that is ready to be deployed.
pub(super) struct Translated {
    /// The stack's ID.
    pub(super) id: String,
    /// See [`Change::Deploy`](mesos_services_api::stacks::Change::Deploy).
    pub(super) project: Option<String>,
    pub(super) stack: Stack,
}

pub(super) fn invalid(error: mesos_compose::Error) -> CommandError {
    CommandError::Usage(error.to_string())
}

impl ComposeFlags {
    /// Splits `--stack` into the group before its last slash, and the name.
    fn group_and_name(&self) -> (Option<&str>, Option<&str>) {
        let stack = self.stack.as_deref().map(|stack| stack.trim_end_matches('/'));
        match stack.and_then(|stack| stack.rsplit_once('/')) {
            Some((group, name)) => (Some(group), Some(name)),
            None => (None, stack),
        }
    }

    /// Returns the settings of the project, with this process's environment.
    pub(super) fn options(&self) -> Options {
        let environment = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Options {
            name: self.group_and_name().1.map(str::to_owned),
            environment: environment.collect(),
            env_files: self.env_files.clone(),
            profiles: self.profiles.clone(),
            services: self.services.clone(),
        }
    }

    pub(super) fn has_only_stack(&self) -> bool {
        *self == ComposeFlags { stack: self.stack.clone(), ..ComposeFlags::default() }
    }

    /// Returns the ID of the stack whose own name is `name`, unless `--stack` has another.
    pub(super) fn stack_id(&self, client: &Client, name: &str) -> anyhow::Result<String> {
        let name = self.group_and_name().1.unwrap_or(name);
        Ok(format!("/{}", format!("{}/{name}", self.parent(client, name)?).trim_start_matches('/')))
    }

    /// Returns the group of the stack `name`.
    fn parent(&self, client: &Client, name: &str) -> anyhow::Result<String> {
        if let Some(parent) = self.group_and_name().0 {
            return Ok(parent.to_owned());
        }
        let team = tenancy::default_team(client)?;
        if team.is_none() && self.stack.is_none() {
            check_outside_teams(client, name)?;
        }
        Ok(team.unwrap_or_default())
    }

    /// With `--strict`, refuses a plan that puts data at risk. Its other warnings are advice, which a correct file can get too.
    pub(super) fn check_plan(&self, plan: &Plan) -> anyhow::Result<()> {
        if self.strict && !plan.risks.is_empty() {
            let risks = plan.risks.join("\n");
            bail!(CommandError::Usage(format!("{risks}\nnothing was changed, because of --strict")));
        }
        Ok(())
    }
}

/// Tells a Compose file from Marathon's JSON: by its extension, or else by its contents.
pub(super) fn is_compose(path: &Path, text: &str) -> bool {
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let by_contents = || match serde_json::from_str::<serde_json::Value>(text) {
        Ok(document) => document["services"].is_object() && document["id"].is_null(),
        Err(_) => extension != "json" && text.trim_start().starts_with(|c| !matches!(c, '{' | '[')),
    };
    extension == "yaml" || extension == "yml" || by_contents()
}

/// Translates `files` and prints the warnings.
pub(super) fn translate(
    files: &[File],
    options: &Options,
    flags: &ComposeFlags,
    go: &DeploymentFlags,
) -> anyhow::Result<Translated> {
    let project = Project::load(files, options).map_err(invalid)?;
    let client = go.change.client()?;
    let parent = flags.parent(&client, project.name())?;
    let path = format!("{parent}/{}", project.name());
    let path = path.trim_start_matches('/');
    let secret_store = if project.has_secrets() { secret_store(&client, path)? } else { None };
    let group = format!("/{path}");
    let deployed = match go.services()?.specs(&group, None) {
        Err(error) if is_missing(&error) => Default::default(),
        specs => specs?.services,
    };
    let network = StackNetwork::of(deployed.values());
    let features = go.features()?;
    let registry = flags.build.then(|| registry(flags, go)).transpose()?;
    let mut volumes =
        if project.names_volumes() { go.services()?.attached_volumes()? } else { BTreeSet::new() };
    // An account can see the volumes of several teams.
    let team = parent.trim_start_matches('/').split('/').next().unwrap_or_default();
    volumes.retain(|path| team.is_empty() || path.starts_with(&format!("/{team}/")));
    let target = Target { group, secret_store, features, network, volumes, registry };
    let written_name = Some(project.written_name().to_owned()).filter(|name| name != project.name());
    let stack = project.translate(&target).map_err(invalid)?;
    for (name, value) in &stack.secrets {
        name.parse::<SecretName>().map_err(|error| CommandError::Usage(error.to_string()))?;
        if value.len() > VALUE_MAX {
            bail!(CommandError::Usage(format!("{name}: {}", SecretError::InvalidSize)));
        }
    }
    stack.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    if go.change.dry_run {
        // A dry run also serves to check a file that is meant for another cluster.
        stack.unmet.iter().for_each(|it| eprintln!("warning: a deployment would be refused: {it}"));
    } else if !stack.unmet.is_empty() {
        let lines: Vec<_> = stack.unmet.iter().map(ToString::to_string).collect();
        bail!(CommandError::Usage(lines.join("\n")));
    }
    if flags.strict && !stack.warnings.is_empty() {
        let warnings = counted(stack.warnings.len() as f64, "warning");
        bail!(CommandError::Usage(format!("nothing was changed, because of --strict and {warnings}")));
    }
    Ok(Translated { id: target.group, project: written_name, stack })
}

fn registry(flags: &ComposeFlags, go: &DeploymentFlags) -> anyhow::Result<String> {
    let why = "--build needs a registry that the agents can pull from; pass --registry, or run `mesos contexts add NAME --registry HOST`";
    match &flags.registry {
        Some(registry) => Ok(registry.clone()),
        None => Ok(go.change.cluster().registry()?.ok_or_else(|| CommandError::Usage(why.to_owned()))?),
    }
}

/// The name of a directory, or a name in a downloaded file, must not hand a stack to a team.
fn check_outside_teams(client: &Client, name: &str) -> anyhow::Result<()> {
    if tenancy::is_signed_in()
        && tenancy::teams(client)?.is_some_and(|all| all.iter().any(|it| it.name == name))
    {
        let why = format!(
            "the stack `{name}` would belong to the team of that name; pass --stack={name} if it should, or another name"
        );
        bail!(CommandError::Usage(why));
    }
    Ok(())
}

/// `path` is the stack's group, without the leading slash.
fn secret_store(client: &Client, path: &str) -> anyhow::Result<Option<SecretStore>> {
    let Some(teams) = tenancy::teams(client)? else { return Ok(None) };
    let (owner, prefix) = match teams.iter().find(|team| path.split('/').next() == Some(&team.name)) {
        Some(team) => (team.name.as_str(), path.to_owned()),
        None => (CLUSTER_OWNER, format!("{CLUSTER_OWNER}/{path}")),
    };
    let fingerprint_key = client.get_json(&format!("/secrets?fingerprint_key={}", percent_encode(owner)))?;
    Ok(Some(SecretStore { prefix, fingerprint_key }))
}

/// Stores the stack's secrets. Running services are not affected, because each value has its own name.
pub(super) fn store_secrets(stack: &Stack, client: &Client) -> anyhow::Result<()> {
    for (name, value) in &stack.secrets {
        client.request("POST", &format!("/secrets/{name}"), &SetSecret::new(value))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strict_refuses_a_risk_to_data_but_not_advice() {
        let strict = ComposeFlags { strict: true, ..ComposeFlags::default() };
        let advised = Plan { warnings: vec!["no health check".to_owned()], ..Plan::default() };
        let risky = Plan { risks: vec!["no longer mounted".to_owned()], ..Plan::default() };
        strict.check_plan(&advised).unwrap();
        ComposeFlags::default().check_plan(&risky).unwrap();
        let error = strict.check_plan(&risky).unwrap_err();
        assert!(
            matches!(error.downcast_ref(), Some(CommandError::Usage(why)) if why.contains("no longer mounted"))
        );
    }
}
