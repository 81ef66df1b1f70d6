//! Builds the `TaskInfo` of an instance, and of an image pull.

use mesos_api::process_options::{self, ProcessOptions};
use mesos_api::v1::{
    CommandInfo, ContainerInfo, DiscoveryInfo, DurationInfo, ExecutorInfo, KillPolicy, Offer, Port, Ports,
    TaskInfo, command_info, container_info, discovery_info, executor_info, value,
};

use super::super::Instance;
use super::super::ports::{AssignedPort, assigned_ports};
use super::environment::{ExtraVariables, Variables};
use super::{InstanceResources, checks, container, labels};
use crate::spec::{Command, Download, Executor, HealthCheck, Network, PathId, ServiceSpec, TaskTemplate};

/// The default of `docker stop`, which images rely on to save their data.
const IMAGE_GRACE_SECONDS: f64 = 10.0;

pub(in crate::core) fn task(
    id: &PathId,
    spec: &ServiceSpec,
    instance: &Instance,
    offer: &Offer,
    taken: InstanceResources,
    extra: ExtraVariables,
) -> TaskInfo {
    let Some(task) = instance.task.as_ref() else { return TaskInfo::default() };
    let spec = &*super::placeholders::expanded(id, spec, instance);
    let template @ TaskTemplate { process, network, limits, .. } = &spec.template;
    let ports = assigned_ports(network, &task.ports);
    let mut variables = Variables::of(instance, task);
    extra(id, instance.version, template).into_iter().for_each(|(name, value)| variables.set(&name, value));
    let amounts = [("cpus", limits.cpus), ("mem", limits.mem)].into_iter();
    let amounts =
        amounts.filter_map(|(name, limit)| Some((name.to_owned(), value::Scalar { value: limit?.amount() })));
    let mut labels = labels(&template.labels);
    // The master believes this scheduler's labels, and users choose those of a template.
    labels.labels.retain(|label| label.key != mesos_api::preemptible::Preemptible::LABEL_KEY);
    labels.labels.extend(spec.needs_lease().then(mesos_api::lease::label));
    labels.labels.push(mesos_api::usage::Group::SERVICE.label(id.as_str()));
    labels.labels.extend(taken.shared_gpu.as_ref().map(mesos_api::gpus::SharedGpu::label));
    let info = TaskInfo {
        name: name(id),
        task_id: instance.task_id().into(),
        agent_id: offer.agent_id.clone(),
        resources: taken.task.into_iter().chain(taken.volumes).collect(),
        command: Some(command(spec, variables, &ports)),
        container: container::of(spec, &ports),
        health_check: HealthCheck::for_agent(&template.health_checks).map(|it| checks::health(&it, &ports)),
        check: template.check.as_ref().map(|it| checks::general(it, &ports)),
        kill_policy: kill_policy(process.stop_grace_seconds.map(f64::from), template.image.is_some()),
        labels: Some(labels),
        discovery: Some(discovery(name(id), network, &ports)),
        limits: amounts.chain(limits.rates.iter().map(|(rate, limit)| rate.to_limit(*limit))).collect(),
        ..TaskInfo::default()
    };
    let Some(Executor { command, .. }) = &process.executor else {
        return super::process::apply(template, &taken.filled_volumes, info);
    };
    let executor = ExecutorInfo {
        r#type: Some(executor_info::Type::Custom as i32),
        executor_id: format!("{}-{}", crate::FRAMEWORK, info.task_id).into(),
        framework_id: Some(offer.framework_id.clone()),
        command: info.command.clone().map(|it| CommandInfo {
            shell: Some(true),
            value: Some(command.clone()),
            arguments: Vec::new(),
            ..it
        }),
        resources: taken.executor,
        container: info.container.clone(),
        ..ExecutorInfo::default()
    };
    let data = process.command.as_ref().map(|it| it.to_string().into());
    TaskInfo { executor: Some(executor), command: None, container: None, data, ..info }
}

/// Builds the task that resolves the image `name` for a service, without its ID, agent and resources.
pub(in crate::core) fn pull_task(id: &PathId, spec: &ServiceSpec, name: &str) -> TaskInfo {
    let security = spec.template.process.security.clone().into();
    let options = ProcessOptions { resolves_image: true, security, ..ProcessOptions::default() };
    let mut variables = Variables::default();
    variables.set(process_options::VARIABLE, serde_json::json!(options));
    let mesos =
        container_info::MesosInfo { image: Some(container::image(name, true, spec.pull.secret.as_deref())) };
    TaskInfo {
        name: format!("pull.{}", self::name(id)),
        // An agent that ignores the option must not start the image's program.
        command: Some(CommandInfo {
            value: Some("exit 0".to_owned()),
            environment: variables.build(),
            user: spec.template.process.user.clone(),
            ..CommandInfo::default()
        }),
        container: Some(ContainerInfo {
            r#type: container_info::Type::Mesos as i32,
            mesos: Some(mesos),
            ..ContainerInfo::default()
        }),
        ..TaskInfo::default()
    }
}

/// Returns the task name: the reversed ID, from which Mesos-DNS derives `web-shop` for `/shop/web`.
fn name(id: &PathId) -> String {
    id.parts().rev().collect::<Vec<_>>().join(".")
}

fn command(spec: &ServiceSpec, mut variables: Variables, ports: &[AssignedPort<'_>]) -> CommandInfo {
    let template = &spec.template;
    let TaskTemplate { process, network, image, .. } = template;
    // Many programs listen on `$HOST:$PORT`, which Docker does not set, and which are addresses outside the container.
    match image {
        Some(_) if network.stack => variables.remove("HOST"),
        None if spec.has_overlay() => {
            variables.remove("HOST");
            let inside = ports.iter().map(|it| AssignedPort { host: it.internal_port(), ..*it });
            variables.ports(&Vec::from_iter(inside), false);
        }
        _ => variables.ports(ports, network.is_host()),
    }
    variables.add(&process.env);
    let (shell, value, arguments) = match process.command.clone() {
        Some(Command::Shell(line)) => (true, Some(line), Vec::new()),
        // Without a value, the arguments follow the image's entrypoint.
        Some(Command::Argv(all)) => (false, all.first().filter(|_| image.is_none()).cloned(), all),
        None => (false, None, Vec::new()),
    };
    let uri = |it: &Download| command_info::Uri {
        value: it.uri.clone(),
        executable: Some(it.executable),
        extract: Some(it.extract),
        cache: Some(it.cache),
        output_file: it.path.clone(),
    };
    let (user, uris) = (process.user.clone(), template.downloads.iter().map(uri).collect());
    CommandInfo { shell: Some(shell), value, arguments, environment: variables.build(), user, uris }
}

fn kill_policy(seconds: Option<f64>, has_image: bool) -> Option<KillPolicy> {
    let seconds = seconds.or(has_image.then_some(IMAGE_GRACE_SECONDS));
    let period = |secs: f64| DurationInfo { nanoseconds: (secs * 1e9) as i64 };
    seconds.map(|secs| KillPolicy { grace_period: Some(period(secs)) })
}

/// Builds the service discovery info, with one entry per port, protocol and network.
fn discovery(name: String, network: &Network, ports: &[AssignedPort<'_>]) -> DiscoveryInfo {
    let mut all = Vec::new();
    for port in ports {
        let reached: Vec<_> = match port.host {
            Some(host) => vec![(host, "host", None)],
            None => {
                let inside = port.internal_port();
                let on = network.attachments.iter().filter(|it| container::is_on(port, it));
                on.filter_map(|network| Some((inside?, "container", Some(&network.name)))).collect()
            }
        };
        for (number, scope, network) in reached {
            let mut with_scope = port.port.labels.clone();
            with_scope.insert("network-scope".to_owned(), scope.to_owned());
            if let Some(network) = network {
                with_scope.insert("network-name".to_owned(), network.clone());
            }
            all.extend(port.port.protocol.iter().map(|protocol| Port {
                number: number.into(),
                name: port.port.name.clone(),
                protocol: Some(protocol.to_string()),
                labels: Some(labels(&with_scope)),
                ..Port::default()
            }));
        }
    }
    DiscoveryInfo {
        visibility: discovery_info::Visibility::Framework as i32,
        name: Some(name),
        ports: Some(Ports { ports: all }),
        ..DiscoveryInfo::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_has_ten_seconds_to_stop_by_default() {
        let grace = |seconds, has_image| Some(kill_policy(seconds, has_image)?.grace_period?.nanoseconds);
        assert_eq!(grace(None, true), Some(10_000_000_000));
        assert_eq!(grace(Some(0.0), true), Some(0));
        assert_eq!(grace(None, false), None);
    }
}
