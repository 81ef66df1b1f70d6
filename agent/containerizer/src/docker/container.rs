//! A Docker container, and the process beside it: pulls the image, starts the container, and copies its output. All of this
//! blocks.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::v1::network_info::{IpAddress, Protocol};
use api::v1::{CommandInfo, NetworkInfo};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use super::engine::{Call, Engine, EngineError};
use super::{Description, Orders};
use crate::containers::environment::variables;
use crate::containers::images::{Reference, account};
use crate::error::with_causes;

/// How long to wait before another attempt to reach an engine that is gone, perhaps for an upgrade.
const RETRY: Duration = Duration::from_secs(1);
/// The largest file with accounts.
const ACCOUNTS_MAX: u64 = 1 << 20;

/// Writes the pid of a command as the container sees it, then runs the command. The engine knows only the pid on its own machine.
const SAY_PID: &str = "echo $$; exec /bin/sh -c \"$0\" \"$@\"";

/// Why a container does not run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("the image `{image}` cannot be pulled: {why}")]
    Pull { image: String, why: String },
    #[error("{0}")]
    Image(String),
    #[error("could not make `{path}` for a volume")]
    Volume { path: String, source: io::Error },
    #[error("the container was killed before it had started")]
    Cancelled,
}

/// How a container has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Exit {
    /// `None` if the container is gone without a trace.
    pub(crate) code: Option<i32>,
    pub(crate) lacked_memory: bool,
}

/// A container that has been started.
#[derive(Debug)]
pub(crate) struct Container {
    engine: Engine,
    name: String,
    /// What the engine said of it at its start.
    pub(crate) inspection: Value,
}

/// Starts a container, and returns it with its output. Pulls the image if it is missing, and shows the progress on stderr.
pub(crate) fn start(
    orders: &Orders,
    description: &Description,
    is_cancelled: &AtomicBool,
) -> Result<(Container, impl Read + use<>), RunError> {
    let engine = Engine::connect(&orders.socket)?;
    let image: Reference = description.image.parse().map_err(RunError::Image)?;
    let image = image.or_latest();
    let there = engine.get("find the image", &format!("/images/{image}/json"), &[]);
    match there {
        Ok(_) if !description.pulls_always => {}
        Err(error) if !error.is_missing() => return Err(error.into()),
        _ => super::pulls::timed(&orders.place, || pull(&engine, orders, &image, is_cancelled))?,
    }
    make_sources(&description.body)?;
    let name = orders.place.name.clone();
    engine.post(&Call {
        query: &[("name", &name)],
        body: description.body.clone(),
        ..Call::new("make the container", "/containers/create")
    })?;
    let mut container = Container { engine, name, inspection: Value::Null };
    // Before the start, so that nothing is missed.
    let output = container.output()?;
    if is_cancelled.load(Ordering::Relaxed) {
        return Err(RunError::Cancelled);
    }
    container.engine.post(&Call::new("start the container", container.path("start")))?;
    container.inspection = container.inspect()?;
    Ok((container, output))
}

fn pull(
    engine: &Engine,
    orders: &Orders,
    image: &Reference,
    is_cancelled: &AtomicBool,
) -> Result<(), RunError> {
    let failed = |why: String| RunError::Pull { image: image.to_string(), why };
    let host = image.registry.as_deref().unwrap_or("docker.io");
    let accounts = accounts_in(&orders.place.sandbox).or_else(|| orders.accounts.clone());
    eprintln!("pulling the image {image}");
    let progress = engine.stream(&Call {
        query: &[("fromImage", &image.to_string())],
        account: accounts.and_then(|accounts| account(&accounts, host)).and_then(|it| credentials(&it)),
        timeout: None,
        ..Call::new("pull the image", "/images/create")
    })?;
    for line in BufReader::new(progress).lines() {
        if is_cancelled.load(Ordering::Relaxed) {
            return Err(RunError::Cancelled);
        }
        let line = line.map_err(|error| failed(error.to_string()))?;
        let news: Value = serde_json::from_str(&line).unwrap_or_default();
        if let Some(why) = news["error"].as_str() {
            return Err(failed(why.to_owned()));
        }
        // Not each part of a download.
        if let (Some(status), None) = (news["status"].as_str(), news["progressDetail"]["current"].as_u64()) {
            let layer = news["id"].as_str().map(|id| format!("{id}: ")).unwrap_or_default();
            eprintln!("{layer}{status}");
        }
    }
    Ok(())
}

/// The accounts that a task has fetched into its sandbox, where the client of Docker would look for them.
fn accounts_in(sandbox: &Path) -> Option<String> {
    [".docker/config.json", ".dockercfg"].iter().find_map(|name| {
        let mut text = String::new();
        fs::File::open(sandbox.join(name)).ok()?.take(ACCOUNTS_MAX).read_to_string(&mut text).ok()?;
        Some(text)
    })
}

/// An account as the engine wants it, from the value of `Authorization`.
fn credentials(authorization: &str) -> Option<String> {
    let pair = STANDARD.decode(authorization.strip_prefix("Basic ")?).ok()?;
    let pair = String::from_utf8(pair).ok()?;
    let (name, password) = pair.split_once(':')?;
    Some(URL_SAFE.encode(json!({ "username": name, "password": password }).to_string()))
}

/// Makes the directories of the host that volumes need, as `docker run --volume` does.
fn make_sources(body: &Value) -> Result<(), RunError> {
    let mounts = body["HostConfig"]["Mounts"].as_array().into_iter().flatten();
    for source in mounts.filter(|mount| mount["Type"] == "bind").filter_map(|mount| mount["Source"].as_str())
    {
        if !Path::new(source).exists() {
            fs::create_dir_all(source)
                .map_err(|error| RunError::Volume { path: source.to_owned(), source: error })?;
        }
    }
    Ok(())
}

impl Container {
    /// One that exists already.
    pub(super) fn named(engine: &Engine, name: &str) -> Container {
        Container { engine: engine.clone(), name: name.to_owned(), inspection: Value::Null }
    }

    fn path(&self, below: &str) -> String {
        format!("/containers/{}/{below}", self.name)
    }

    pub(super) fn inspect(&self) -> Result<Value, EngineError> {
        self.engine.get("say how the container is", &self.path("json"), &[])
    }

    fn output(&self) -> Result<impl Read + use<>, EngineError> {
        self.engine.stream(&Call {
            query: &[("stream", "1"), ("stdout", "1"), ("stderr", "1")],
            timeout: None,
            ..Call::new("show the output of the container", self.path("attach"))
        })
    }

    /// Asks the program to end, as the image says.
    pub(crate) fn ask_to_end(&self) -> Result<(), EngineError> {
        let signal = self.inspection["Config"]["StopSignal"].as_str().unwrap_or("SIGTERM");
        self.signal(signal)
    }

    pub(crate) fn kill(&self) -> Result<(), EngineError> {
        self.signal(Signal::SIGKILL.as_str())
    }

    pub(super) fn signal(&self, signal: &str) -> Result<(), EngineError> {
        let query = &[("signal", signal)][..];
        let call = Call { query, ..Call::new("send a signal to the container", self.path("kill")) };
        match self.engine.post(&call) {
            // It has ended already.
            Err(error) if error.is_missing() || error.is_conflict() => Ok(()),
            sent => sent.map(drop),
        }
    }

    /// The first process, as this machine sees it.
    pub(crate) fn pid(&self) -> Option<u32> {
        pid_in(&self.inspection)
    }

    /// The addresses that the container has for itself.
    pub(crate) fn networks(&self) -> Vec<NetworkInfo> {
        networks_in(&self.inspection)
    }

    /// Runs a command in the container, and returns its exit code. `None` if it did not end within the timeout.
    pub(crate) fn execute(
        &self,
        command: &CommandInfo,
        timeout: Duration,
    ) -> Result<Option<i32>, EngineError> {
        let what = "run a command in the container";
        let has_shell = command.shell.unwrap_or(true);
        let shell = if has_shell { &["/bin/sh", "-c", SAY_PID][..] } else { &[] };
        let own = command.value.iter().chain(&command.arguments).map(String::as_str);
        let words: Vec<&str> = shell.iter().copied().chain(own).collect();
        let variables = command.environment.iter().flat_map(variables);
        let variables: Vec<String> = variables.map(|(name, value)| format!("{name}={value}")).collect();
        let body = json!({ "Cmd": words, "Env": variables, "AttachStdout": true, "AttachStderr": true });
        let made = self.engine.post(&Call { body, ..Call::new(what, self.path("exec")) })?;
        let path = format!("/exec/{}", made["Id"].as_str().unwrap_or_default());
        let start = Call::new(what, format!("{path}/start"));
        let mut output = self.engine.stream(&Call { body: json!({}), timeout: Some(timeout), ..start })?;
        let pid_inside = if has_shell { pid_from(&mut output) } else { None };
        // The output ends with the command.
        copy(output);
        let found = self.engine.get(what, &format!("{path}/json"), &[])?;
        if found["Running"] != true {
            return Ok(found["ExitCode"].as_i64().map(|code| code as i32));
        }
        match (pid_inside, found["Pid"].as_u64()) {
            (Some(pid), _) => {
                let body = json!({ "Cmd": ["/bin/sh", "-c", "kill -KILL -$0 || kill -KILL $0", pid] });
                let made = self.engine.post(&Call { body, ..Call::new(what, self.path("exec")) })?;
                let path = format!("/exec/{}/start", made["Id"].as_str().unwrap_or_default());
                self.engine.post(&Call { body: json!({ "Detach": true }), ..Call::new(what, path) })?;
            }
            (None, Some(pid)) if self.has(pid) => drop(kill(Pid::from_raw(pid as i32), Signal::SIGKILL)),
            _ => eprintln!(
                "a check goes on in the container after its timeout: it has no shell, and this agent cannot see its process"
            ),
        }
        Ok(None)
    }

    /// Whether this process is in the container. An agent that is in another one may see a different process with that pid.
    fn has(&self, pid: u64) -> bool {
        let id = self.inspection["Id"].as_str().filter(|id| !id.is_empty());
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        id.is_some_and(|id| groups.contains(id))
    }

    /// Copies the output until the container has ended. The engine may be gone meanwhile: with its setting
    /// `live-restore`, containers go on without it.
    #[expect(clippy::disallowed_methods, reason = "it does not run on an actor's thread")]
    pub(crate) fn follow(&self, output: impl Read) -> Exit {
        copy(output);
        let mut is_told = false;
        loop {
            match self.wait() {
                Ok(exit) => return exit,
                Err(error) if error.is_missing() => return Exit { code: None, lacked_memory: false },
                // Once is enough: it may be gone for days, and this is in the sandbox.
                Err(error) if !std::mem::replace(&mut is_told, true) => eprintln!("{}", with_causes(&error)),
                Err(_) => {}
            }
            std::thread::sleep(RETRY);
            let runs = self.inspect().is_ok_and(|found| found["State"]["Running"] == true);
            if let (true, Ok(output)) = (runs, self.output()) {
                copy(output);
            }
        }
    }

    fn wait(&self) -> Result<Exit, EngineError> {
        let call = Call { timeout: None, ..Call::new("wait for the container", self.path("wait")) };
        let code = self.engine.post(&call)?["StatusCode"].as_i64().map(|code| code as i32);
        let lacked_memory = self.inspect().is_ok_and(|found| found["State"]["OOMKilled"] == true);
        Ok(Exit { code, lacked_memory })
    }
}

pub(super) fn pid_in(inspection: &Value) -> Option<u32> {
    inspection["State"]["Pid"].as_u64().and_then(|pid| pid.try_into().ok()).filter(|pid| *pid > 0)
}

pub(super) fn networks_in(inspection: &Value) -> Vec<NetworkInfo> {
    let networks: BTreeMap<&String, &Value> =
        inspection["NetworkSettings"]["Networks"].as_object().into_iter().flatten().collect();
    let infos = networks.into_iter().map(|(name, network)| {
        let address = |field: &str, protocol: Protocol| {
            let ip = network[field].as_str().filter(|ip| !ip.is_empty())?.to_owned();
            Some(IpAddress { protocol: Some(protocol as i32), ip_address: Some(ip) })
        };
        let found = [address("IPAddress", Protocol::IPv4), address("GlobalIPv6Address", Protocol::IPv6)];
        let ip_addresses = found.into_iter().flatten().collect();
        NetworkInfo { name: Some(name.clone()), ip_addresses, ..Default::default() }
    });
    infos.filter(|info| !info.ip_addresses.is_empty()).collect()
}

/// Reads the pid that a command has written before all else. Copies what follows in the same part of its output.
fn pid_from(output: &mut impl Read) -> Option<String> {
    let mut head = [0; 8];
    output.read_exact(&mut head).ok()?;
    let (length, mut part) = (u32::from_be_bytes([head[4], head[5], head[6], head[7]]), Vec::new());
    output.take(length.into()).read_to_end(&mut part).ok()?;
    let end = part.iter().position(|byte| *byte == b'\n').unwrap_or(part.len());
    let pid = std::str::from_utf8(&part[..end]).ok().filter(|pid| pid.parse::<u32>().is_ok());
    let rest = if pid.is_some() { part.get(end + 1..) } else { Some(&part[..]) };
    // On a full disk the program must not have to wait.
    let _ = io::stdout().write_all(rest.unwrap_or_default());
    pid.map(str::to_owned)
}

/// Copies the output of a container to that of this process, until it ends. It consists of parts with a head of eight
/// bytes: which output it is, and the length.
fn copy(mut from: impl Read) {
    let (mut head, mut buffer) = ([0; 8], [0; 16 << 10]);
    while from.read_exact(&mut head).is_ok() {
        let mut left = u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize;
        let mut to: Box<dyn Write> =
            if head[0] == 2 { Box::new(io::stderr().lock()) } else { Box::new(io::stdout().lock()) };
        while left > 0 {
            let most = left.min(buffer.len());
            let Ok(n @ 1..) = from.read(&mut buffer[..most]) else { return };
            left -= n;
            // On a full disk the program must not have to wait.
            let _ = to.write_all(&buffer[..n]);
        }
        let _ = to.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_is_sent_as_the_engine_wants_it() {
        let account = credentials("Basic YTpiOmM=").unwrap();
        let account: Value = serde_json::from_slice(&URL_SAFE.decode(account).unwrap()).unwrap();
        assert_eq!(account, json!({ "username": "a", "password": "b:c" }));
        assert_eq!(credentials("Bearer x"), None);
    }

    #[test]
    fn addresses_are_found_in_all_networks() {
        let found = json!({ "NetworkSettings": { "Networks": {
            "bridge": { "IPAddress": "172.17.0.2", "GlobalIPv6Address": "" }, "none": { "IPAddress": "" } } } });
        let [info] = &networks_in(&found)[..] else { panic!("not one network") };
        assert_eq!((info.name(), info.ip_addresses[0].ip_address()), ("bridge", "172.17.0.2"));
    }
}
