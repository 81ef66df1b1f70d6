//! The environment variables of an executor.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mesos_api::duration;
use mesos_api::v1::{ExecutorInfo, FrameworkId};
use mesos_containerizer::host::environment::{DEFAULT_PATH, is_variable, variables};

use crate::flags::Flags;

/// As in Apache Mesos by default.
const SUBSCRIPTION_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The agent-side inputs to an executor's environment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Agent<'a> {
    pub(super) id: &'a str,
    /// The agent's libprocess address, `slave(1)@ip:port`.
    pub(super) upid: &'a str,
    /// `ip:port` of its HTTP endpoints.
    pub(super) endpoint: &'a str,
    pub(super) flags: &'a Flags,
    /// The address from `--ip`. On a machine with several addresses, executors must bind the same one.
    pub(super) libprocess_ip: Option<&'a str>,
    /// See [`java_library`].
    pub(super) java_library: Option<&'a Path>,
    /// The executor's authentication token.
    pub(super) token: Option<&'a str>,
    /// Variables added by hooks.
    pub(super) added: &'a [(String, String)],
}

/// Finds `libmesos.so` for Java executors: next to the agent's binary, or else in `/usr/lib/mesos`.
pub(crate) fn java_library(program: &Path) -> Option<PathBuf> {
    let beside = program.parent().map(|folder| folder.join("libmesos.so"));
    beside.into_iter().chain([PathBuf::from("/usr/lib/mesos/libmesos.so")]).find(|path| path.is_file())
}

/// Returns whether the executor runs in a container image rather than on the host's file system.
fn has_image(executor: &ExecutorInfo) -> bool {
    let container = executor.container.as_ref();
    container.is_some_and(|it| it.docker.is_some() || it.mesos.as_ref().is_some_and(|it| it.image.is_some()))
}

/// Builds the environment of `executor`. In increasing precedence: the defaults such as `LIBPROCESS_IP`,
/// `--executor_environment_variables`, the agent's `MESOS_*` variables, variables from hooks, and the
/// command's own.
pub(super) fn of_executor(
    agent: Agent<'_>,
    executor: &ExecutorInfo,
    framework_id: &FrameworkId,
    checkpoint: bool,
    sandbox: &Path,
) -> BTreeMap<String, String> {
    let flags = agent.flags;
    let mut all = BTreeMap::new();
    let mut set = |name: &str, value: &str| {
        all.insert(name.to_owned(), value.to_owned());
    };
    set("PATH", DEFAULT_PATH);
    if let Some(ip) = agent.libprocess_ip {
        set("LIBPROCESS_IP", ip);
    }
    if let Some(library) = agent.java_library.filter(|_| !has_image(executor)) {
        set("MESOS_NATIVE_JAVA_LIBRARY", &library.display().to_string());
    }
    for (name, value) in &flags.executor_environment_variables {
        set(name, value);
    }
    let sandbox = sandbox.display().to_string();
    set("LIBPROCESS_PORT", "0");
    set("MESOS_FRAMEWORK_ID", &framework_id.value);
    set("MESOS_EXECUTOR_ID", &executor.executor_id.value);
    set("MESOS_DIRECTORY", &sandbox);
    set("MESOS_SANDBOX", &sandbox);
    set("MESOS_SLAVE_ID", agent.id);
    set("MESOS_SLAVE_PID", agent.upid);
    set("MESOS_AGENT_ENDPOINT", agent.endpoint);
    set("MESOS_CHECKPOINT", if checkpoint { "1" } else { "0" });
    set("MESOS_HTTP_COMMAND_EXECUTOR", "0");
    if let Some(token) = agent.token {
        set(mesos_auth::token::VARIABLE, token);
    }
    let grace = executor
        .shutdown_grace_period
        .and_then(|grace| u64::try_from(grace.nanoseconds).ok())
        .map_or(*flags.executor_shutdown_grace_period, Duration::from_nanos);
    set("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", &duration::format(grace));
    if checkpoint {
        set("MESOS_RECOVERY_TIMEOUT", &flags.recovery_timeout.to_string());
        // An executor may sleep for the whole backoff, as pymesos does, and then needs time to subscribe.
        let backoff = SUBSCRIPTION_BACKOFF_MAX.min(*flags.executor_reregistration_timeout / 2);
        set("MESOS_SUBSCRIPTION_BACKOFF_MAX", &duration::format(backoff));
    }
    for (name, value) in agent.added.iter().filter(|(name, value)| is_variable(name, value)) {
        set(name, value);
    }
    let own = executor.command.as_ref().and_then(|command| command.environment.as_ref());
    for (name, value) in own.into_iter().flat_map(variables) {
        set(name, value);
    }
    all
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use mesos_api::v1::{CommandInfo, ContainerInfo, Environment, ExecutorId, Secret, environment, secret};

    use super::*;

    fn of(executor: &ExecutorInfo, flags: &Flags, checkpoint: bool) -> String {
        let agent = Agent {
            id: "S0",
            upid: "slave(1)@10.0.0.2:5051",
            endpoint: "10.0.0.2:5051",
            flags,
            libprocess_ip: None,
            java_library: Some(Path::new("/usr/lib/mesos/libmesos.so")),
            token: None,
            added: &[],
        };
        let framework = FrameworkId::from("F");
        of_executor(agent, executor, &framework, checkpoint, Path::new("/sandbox"))
            .iter()
            .map(|(name, value)| format!("{name}={value}\n"))
            .collect()
    }

    fn variable(name: &str, value: &str) -> environment::Variable {
        environment::Variable { name: name.into(), value: Some(value.into()), ..Default::default() }
    }

    #[test]
    fn executors_of_a_checkpointing_framework_get_the_recovery_timeout() {
        let executor = ExecutorInfo { executor_id: ExecutorId::from("e"), ..Default::default() };
        expect![[r#"
            LIBPROCESS_PORT=0
            MESOS_AGENT_ENDPOINT=10.0.0.2:5051
            MESOS_CHECKPOINT=1
            MESOS_DIRECTORY=/sandbox
            MESOS_EXECUTOR_ID=e
            MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD=5secs
            MESOS_FRAMEWORK_ID=F
            MESOS_HTTP_COMMAND_EXECUTOR=0
            MESOS_NATIVE_JAVA_LIBRARY=/usr/lib/mesos/libmesos.so
            MESOS_RECOVERY_TIMEOUT=15mins
            MESOS_SANDBOX=/sandbox
            MESOS_SLAVE_ID=S0
            MESOS_SLAVE_PID=slave(1)@10.0.0.2:5051
            MESOS_SUBSCRIPTION_BACKOFF_MAX=2secs
            PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
        "#]]
        .assert_eq(&of(&executor, &Flags::new("m", "/w"), true));
    }

    #[test]
    fn the_commands_own_variables_win_and_secrets_are_among_them() {
        let secret = |name: &str, secret| environment::Variable {
            r#type: Some(environment::variable::Type::Secret as i32),
            secret: Some(secret),
            ..variable(name, "not this")
        };
        let data = b"s3cret".to_vec();
        let token = secret("TOKEN", Secret { value: Some(secret::Value { data }), ..Default::default() });
        let reference = secret("ELSEWHERE", Secret::default());
        let executor = ExecutorInfo {
            command: Some(CommandInfo {
                environment: Some(Environment {
                    variables: vec![variable("PATH", "/opt/bin"), variable("A=B", "1"), token, reference],
                }),
                ..Default::default()
            }),
            container: Some(ContainerInfo { docker: Some(Default::default()), ..Default::default() }),
            ..Default::default()
        };
        let mut flags = Flags::new("m", "/w");
        flags.executor_environment_variables =
            [("PATH".to_owned(), "/operator".to_owned()), ("LIBPROCESS_PORT".to_owned(), "9".to_owned())]
                .into();
        let variables = of(&executor, &flags, false);
        assert!(variables.contains("PATH=/opt/bin\n"), "{variables}");
        assert!(variables.contains("LIBPROCESS_PORT=0\n"), "{variables}");
        assert!(variables.contains("MESOS_CHECKPOINT=0\n"), "{variables}");
        assert!(variables.contains("TOKEN=s3cret\n"), "{variables}");
        assert!(!variables.contains("JAVA_LIBRARY"), "an image has its own: {variables}");
        assert!(!variables.contains("ELSEWHERE"), "{variables}");
        assert!(!variables.contains("RECOVERY"), "{variables}");
    }
}
