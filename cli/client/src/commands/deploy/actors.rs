//! Deploys the actors that a program declares with `mesos-actors`, each as a service. See [`mesos_api::actors`].

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, bail};
use mesos_api::actors::{
    ActorService, Adoption, HEALTH_PATH, HEALTH_PORT, HTTP_PORT, INSTANCE_ARGUMENT, KEY_VARIABLE,
    MANIFEST_ARGUMENT, MESSAGES_PORT, Manifest, NO_TEAM, TeamKey, below_team,
};
use mesos_api::resources::Resources;
use mesos_batch_shipping::mount::MountFiles;
use mesos_services_api::spec::{
    self, Capacity, EnvValue, HealthCheck, HttpProbe, Image, NetworkMode, PathId, Port, Probe, Published,
    ServiceSpec, ShippedMount, unpacked_path,
};
use mesos_services_api::stacks::Change;

use super::DeployFlags;
use super::archives::Archives;
use crate::client::{Client, percent_encode};
use crate::commands::services::request;
use crate::error::CommandError;
use crate::tenancy;

/// The name of the program in an instance's sandbox.
const PROGRAM: &str = "program";
/// How long after its actor's deadline an instance is killed, in seconds.
const EXIT_SECS: u32 = 3;

/// Returns whether `path` is an executable in the format of elf(5).
pub(super) fn is_program(path: &Path) -> bool {
    let mut magic = [0; 4];
    path.is_file()
        && File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok()
        && magic == *b"\x7fELF"
}

pub(super) fn deploy(program: &Path, flags: &DeployFlags) -> anyhow::Result<ExitCode> {
    if !flags.compose.has_only_stack() {
        bail!(CommandError::Usage(
            "of the flags for Compose files, only --stack applies to a program".to_owned()
        ));
    }
    let manifest = read_manifest(program)?;
    let services = flags.go.services()?;
    let client = &services.client;
    let stack = flags.compose.stack_id(client, &manifest.name)?;
    super::check_pruned_group(flags, &stack)?;
    let key = team_key(client, &stack)?;

    let files = MountFiles {
        root: program.to_owned(),
        paths: vec![program.to_owned()],
        name: unpacked_path(PROGRAM).into(),
    };
    let (archives, archive) = Archives::of(files)?;
    let mount = ShippedMount { read_only: true, archive: Some(archive), ..ShippedMount::default() };
    let mut specs = BTreeMap::new();
    for (name, actor) in &manifest.actors {
        let invalid = |error: anyhow::Error| CommandError::Usage(format!("the actor `{name}`: {error:#}"));
        let id = PathId::resolve(&format!("{stack}/{name}"), &PathId::root())
            .map_err(|error| invalid(error.into()))?;
        specs.insert(id, service(name, actor, &key, &mount).map_err(invalid)?);
    }
    let change = Change::Deploy {
        stack: stack.clone(),
        services: specs,
        prune: flags.prune.is_some(),
        keep: Default::default(),
        pull: false,
        source: None,
        project: None,
    };
    let confirmed = flags.go.confirm(&services, request(change), |_| Ok(None))?;
    if !flags.go.change.dry_run {
        archives.upload(client, &stack)?;
    }
    // A copy under another name has its own state.
    let is_original = stack.rsplit('/').next() == Some(&manifest.name);
    if is_original && !flags.go.change.dry_run {
        let adoption = Adoption {
            old_name: program.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            name: below_team(&stack, &key.team).to_owned(),
            team: Some(key.team),
        };
        client.request("POST", "/actors/adopt", &adoption)?;
    }
    flags.go.execute(&services, confirmed)
}

/// Asks the program for its actors. Any other program would take the argument for its own, so it is not started.
fn read_manifest(program: &Path) -> anyhow::Result<Manifest> {
    let shown = program.display();
    let contents = std::fs::read(program).with_context(|| format!("could not read `{shown}`"))?;
    let advice = "call `Deployment::run_if_deployed` at the top of its `main` (docs/deployed-actors.md)";
    if memchr::memmem::find(&contents, MANIFEST_ARGUMENT.as_bytes()).is_none() {
        bail!(CommandError::Usage(format!("`{shown}` declares no actors; {advice}")));
    }
    let mut command = Command::new(std::path::absolute(program)?);
    command.arg(MANIFEST_ARGUMENT).stdin(Stdio::null()).stderr(Stdio::inherit());
    let output = command.output().with_context(|| format!("could not run `{shown}`"))?;
    // The program may have printed something before.
    let stdout = String::from_utf8_lossy(&output.stdout);
    let manifest = stdout.lines().rev().find_map(|line| line.strip_prefix(MANIFEST_ARGUMENT));
    let Some(manifest) = manifest else {
        bail!(CommandError::Usage(format!(
            "`{shown}` has not listed its actors ({}); {advice}",
            output.status
        )));
    };
    serde_json::from_str(manifest).with_context(|| format!("`{shown}` needs a later release of this command"))
}

fn team_key(client: &Client, stack: &str) -> anyhow::Result<TeamKey> {
    let group = stack.trim_start_matches('/').split('/').next().unwrap_or_default();
    let teams = tenancy::teams(client)?.unwrap_or_default();
    let team = if teams.iter().any(|team| team.name == group) { group } else { NO_TEAM };
    let response = client.request("POST", &format!("/actors/key?team={}", percent_encode(team)), &());
    client.parse(&response.with_context(|| format!("could not get the key for the actors of {stack}"))?)
}

fn service(
    name: &str,
    actor: &ActorService,
    key: &TeamKey,
    program: &ShippedMount,
) -> anyhow::Result<ServiceSpec> {
    let mut spec = ServiceSpec::default();
    // An actor is one instance, so its successor starts only after it has stopped or lost its lease.
    spec.update.capacity = Some(Capacity::STOP_FIRST);
    let template = &mut spec.template;
    template.at_most_once = Some(true);
    template.resources = resources(&actor.resources)?;
    template.image = actor.image.clone().map(|name| Image { name, mode: Default::default() });
    template.constraints = actor.constraints.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
    template.files.insert(PROGRAM.to_owned(), program.clone());

    let process = &mut template.process;
    // The name is a segment of a valid ID, so it needs no quotes.
    process.command =
        Some(spec::Command::Shell(format!(r#"exec "$MESOS_SANDBOX/{PROGRAM}" {INSTANCE_ARGUMENT} {name}"#)));
    process.stop_grace_seconds = Some(actor.stop_seconds.saturating_add(EXIT_SECS));
    for (variable, value) in &actor.environment {
        process.env.insert(variable.clone(), EnvValue::Text(value.clone()));
    }
    for (variable, secret) in &actor.secrets {
        if key.secret.is_none() {
            bail!("it needs the secret `{secret}`, but only a cluster from `mesos init` has secrets");
        }
        let secret = format!("{}/{}", key.team, below_team(secret, &key.team));
        process.env.insert(variable.clone(), EnvValue::Secret { secret });
    }
    let key_value = key
        .secret
        .clone()
        .map_or_else(|| EnvValue::Text(key.key.clone()), |secret| EnvValue::Secret { secret });
    process.env.insert(KEY_VARIABLE.to_owned(), key_value);

    let port = |name: &str| Port { name: Some(name.to_owned()), ..Port::default() };
    let network = &mut template.network;
    network.ports = vec![port(HEALTH_PORT), port(MESSAGES_PORT)];
    if let Some(published) = actor.publish {
        let published = vec![Published { port: published, loopback_only: false, local_only: false }];
        network.ports.push(Port { published, ..port(HTTP_PORT) });
        // A team can publish ports only from the bridge.
        if key.team != NO_TEAM {
            network.mode = NetworkMode::Bridge;
        }
    }
    // A stuck actor fails the check, and so is in `mesos status`. Only its own `stuck_after` replaces it.
    let probe = Probe::Http(HttpProbe { path: HEALTH_PATH.to_owned(), ..HttpProbe::default() });
    template.health_checks =
        vec![HealthCheck { probe, interval_seconds: 2, max_failures: 0, ..HealthCheck::default() }];
    Ok(spec)
}

fn resources(text: &str) -> anyhow::Result<spec::Resources> {
    let all = Resources::parse(text, "*")?;
    let mut amounts = spec::Resources { cpus: 0.0, mem: 0.0, ..spec::Resources::default() };
    let mut n_gpus = 0;
    for resource in all.to_messages() {
        let amount = crate::change::scalar(&resource);
        match resource.name.as_str() {
            "cpus" => amounts.cpus += amount,
            "mem" => amounts.mem += amount,
            "disk" => amounts.disk += amount,
            "gpus" if amount.fract() == 0.0 => n_gpus += amount as u32,
            other => bail!("`{other}` in `{text}`: a service has `cpus`, `mem`, `disk` and whole `gpus`"),
        }
    }
    if amounts.cpus == 0.0 || amounts.mem == 0.0 {
        bail!("the resources `{text}` must include `cpus` and `mem`, as in `cpus:0.5;mem:64`");
    }
    Ok(spec::Resources { gpus: mesos_api::gpus::GpuAmount::Whole(n_gpus), ..amounts })
}
