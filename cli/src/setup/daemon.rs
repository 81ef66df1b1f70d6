//! Starts and stops a configured master or agent: through systemd if it has the unit, or else as a detached process.

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use mesos_auth::directory::nodes::NodeRole;
use mesos_detector::Masters;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, User, setsid};

use super::POLL_INTERVAL;
use super::diagnosis::is_removed;
use super::layout::Layout;
use super::settings::Settings;
use crate::error::CommandError;
use crate::notify::{READY_LINE, READY_ON_STDOUT};

/// How long a daemon may take to start, register or stop.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Daemon {
    layout: Layout,
    role: NodeRole,
    /// The systemd unit, if systemd runs and the unit is installed.
    unit: Option<String>,
    /// The process that this command has started.
    child: Option<Child>,
}

impl Daemon {
    pub(crate) fn new(layout: &Layout, role: NodeRole) -> Daemon {
        // See sd_booted(3).
        let has_systemd = *layout == Layout::System && Path::new("/run/systemd/system").is_dir();
        let unit = Some(format!("mesos-{role}")).filter(|unit| has_systemd && systemctl("cat", unit).is_ok());
        Daemon { layout: layout.clone(), role, unit, child: None }
    }

    pub(crate) fn is_configured(&self) -> bool {
        self.layout.generated_settings(self.role).exists()
    }

    pub(super) fn has_unit(&self) -> bool {
        self.unit.is_some()
    }

    /// The package's user for masters, if this daemon runs as that user.
    fn user(&self) -> anyhow::Result<Option<User>> {
        let is_packaged_master = self.layout == Layout::System && self.role == NodeRole::Master;
        Ok(if is_packaged_master { User::from_name("mesos")? } else { None })
    }

    /// Creates the daemon's directories, makes it their owner, and enables its unit.
    pub(super) fn install(&self) -> anyhow::Result<()> {
        let (layout, role, user) = (&self.layout, self.role, self.user()?);
        // Tasks must be able to reach their sandboxes. A task that could also open the directory could take its
        // lock, and keep the agent from restarting.
        let work_mode = if role == NodeRole::Agent { 0o711 } else { 0o700 };
        let keys = layout.keys(role).dir().to_owned();
        let dirs = [(layout.work_dir(role), work_mode), (layout.log_dir(role), 0o700), (keys, 0o700)];
        for (dir, mode) in
            dirs.into_iter().chain((role == NodeRole::Master).then(|| (layout.backup_dir(), 0o700)))
        {
            fs::create_dir_all(&dir)
                .and_then(|()| fs::set_permissions(&dir, fs::Permissions::from_mode(mode)))
                .and_then(|()| user.iter().try_for_each(|user| chown_recursively(&dir, user)))
                .with_context(|| format!("could not create `{}`", dir.display()))?;
        }
        self.unit.iter().try_for_each(|unit| systemctl("enable", unit))
    }

    /// Starts the daemon unless it is running. Waits until it reports that it is ready, as systemd does. Returns false if it
    /// has started a detached agent that is still trying to register.
    pub(crate) fn start(&mut self) -> anyhow::Result<bool> {
        if let Some(unit) = &self.unit {
            return systemctl("start", unit).map(|()| true);
        }
        if self.pid().is_some() {
            return Ok(true);
        }
        let (settings, (_, port)) = (self.settings()?, self.listener()?);
        ensure!(
            !self.is_listening(),
            "the {} cannot start, because another process listens on port {port}",
            self.role
        );
        let (role, stdout) =
            (self.role, tempfile::NamedTempFile::new().context("could not create a temporary file")?);
        let child = self.spawn(settings, stdout.reopen()?);
        self.child = Some(child.with_context(|| format!("could not start the {role}"))?);
        // A daemon listens before it has checked its flags and its stored state.
        let line = || fs::read_to_string(&stdout).unwrap_or_default();
        self.wait_until("start", || !line().is_empty())?;
        Ok(line() == READY_LINE)
    }

    /// The generated flags, overridden by the operator's.
    pub(super) fn settings(&self) -> anyhow::Result<Settings> {
        let mut settings = Settings::read(&self.layout.generated_settings(self.role))?;
        settings.0.extend(Settings::read(&self.layout.operator_settings(self.role))?.0);
        Ok(settings)
    }

    /// Returns its `--ip`, unless that is unspecified, and its `--port`.
    pub(super) fn listener(&self) -> anyhow::Result<(Option<IpAddr>, u16)> {
        let settings = self.settings()?;
        let ip: Option<IpAddr> =
            settings.get("ip").map(str::parse).transpose().context("invalid MESOS_IP")?;
        let port = settings.get("port").unwrap_or_default().parse().context("invalid MESOS_PORT")?;
        Ok((ip.filter(|it| !it.is_unspecified()), port))
    }

    pub(super) fn is_listening(&self) -> bool {
        let connect = |(ip, port): (Option<IpAddr>, u16)| {
            TcpStream::connect((ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), port))
        };
        self.listener().is_ok_and(|it| connect(it).is_ok())
    }

    /// Kills the containers of a stopped agent, and removes its firewall rules, devices and routes.
    pub(super) fn clean_up(&self) -> anyhow::Result<()> {
        if !self.is_configured() || !self.layout.work_dir(self.role).exists() {
            return Ok(());
        }
        let output = self.command(self.settings()?)?.arg("--recover=cleanup").output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "could not clean up after the agent: {}", error.trim());
        Ok(())
    }

    /// Keeps its unit from starting at the next boot.
    pub(super) fn disable(&self) -> anyhow::Result<()> {
        self.unit.iter().try_for_each(|unit| systemctl("disable", unit))
    }

    /// Like [`start`](Self::start), but stops the daemon and fails if its node was removed.
    pub(crate) fn start_and_register(&mut self) -> anyhow::Result<bool> {
        let started = self.start();
        if self.role == NodeRole::Master || !matches!(started, Ok(true)) {
            self.stop_if_removed()?;
        }
        started
    }

    fn stop_if_removed(&mut self) -> anyhow::Result<()> {
        if is_removed(&self.layout.keys(self.role).client()?, &Masters::File(self.layout.masters_file())) {
            self.stop()?;
            let tasks =
                if self.role == NodeRole::Agent { ", and its tasks may still be running" } else { "" };
            let why = format!(
                "this {} was removed from the cluster{tasks}; to join again, run `mesos admin nodes leave` first",
                self.role
            );
            bail!(CommandError::NotAllowed(why));
        }
        Ok(())
    }

    fn command(&self, settings: Settings) -> anyhow::Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        // With `--quiet`, only a fatal error goes to stderr, which is not rotated.
        command.args([&self.role.to_string(), &self.keys_argument(), "--quiet"]).current_dir("/");
        command
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .envs(settings.0);
        Ok(command)
    }

    fn spawn(&self, settings: Settings, stdout: File) -> anyhow::Result<Child> {
        let stderr =
            File::options().create(true).write(true).truncate(true).mode(0o600).open(self.stderr_file())?;
        let mut command = self.command(settings)?;
        command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).env(READY_ON_STDOUT, "1");
        if let Some(user) = self.user()? {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        }
        // SAFETY: setsid(2) is async-signal-safe.
        unsafe { command.pre_exec(|| Ok(setsid().map(drop)?)) };
        let child = command.spawn()?;
        fs::write(self.layout.pid_file(self.role), format!("{}\n", child.id()))?;
        Ok(child)
    }

    /// Stops the daemon if it is running, and waits until it has exited.
    pub(crate) fn stop(&self) -> anyhow::Result<()> {
        if let Some(pid) = self.pid() {
            kill(pid, Signal::SIGTERM).with_context(|| format!("could not stop the {}", self.role))?;
            // The command line disappears before the last thread has closed the sockets.
            let n_threads = || fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
            poll(|| Ok(self.pid().is_none() && n_threads() <= 1), || self.timed_out("stop"))?;
        }
        self.unit.iter().try_for_each(|unit| systemctl("stop", unit))
    }

    /// Waits until `is_done`. Fails with the daemon's own error if it exits. `goal` is a verb.
    pub(super) fn wait_until(&mut self, goal: &str, is_done: impl Fn() -> bool) -> anyhow::Result<()> {
        let timed_out = self.timed_out(goal);
        let check = || {
            if let Some(status) = self.child.as_mut().map(Child::try_wait).transpose()?.flatten() {
                let error = fs::read_to_string(self.stderr_file()).unwrap_or_default();
                bail!("the {} exited ({status}); see {}\n{}", self.role, self.log(), error.trim());
            }
            Ok(is_done())
        };
        poll(check, || timed_out)
    }

    fn timed_out(&self, goal: &str) -> CommandError {
        CommandError::TimedOut(format!(
            "the {} did not {goal} within {TIMEOUT:?}; see {}",
            self.role,
            self.log()
        ))
    }

    /// Where to read the daemon's log.
    fn log(&self) -> String {
        match &self.unit {
            Some(unit) => format!("`journalctl -u {unit}`"),
            None => format!("{}/mesos-{}.log", self.layout.log_dir(self.role).display(), self.role),
        }
    }

    fn stderr_file(&self) -> PathBuf {
        self.layout.log_dir(self.role).with_extension("stderr")
    }

    fn keys_argument(&self) -> String {
        format!("--keys={}", self.layout.keys(self.role).dir().display())
    }

    /// Returns the detached process, if it runs. Checks its command line, because PIDs are reused.
    fn pid(&self) -> Option<Pid> {
        let pid = fs::read_to_string(self.layout.pid_file(self.role)).ok()?.trim().parse().ok()?;
        let command_line = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        command_line.split('\0').any(|word| word == self.keys_argument()).then(|| Pid::from_raw(pid))
    }
}

fn poll(
    is_done: impl FnMut() -> anyhow::Result<bool>,
    timed_out: impl FnOnce() -> CommandError,
) -> anyhow::Result<()> {
    let is_done = crate::poll::poll(TIMEOUT, POLL_INTERVAL, is_done, |it| !matches!(it, Ok(false)))?;
    if is_done { Ok(()) } else { Err(timed_out().into()) }
}

fn systemctl(verb: &str, unit: &str) -> anyhow::Result<()> {
    let output = Command::new("systemctl").args([verb, unit]).output().context("could not run systemctl")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`systemctl {verb} {unit}` failed: {}", error.trim());
    Ok(())
}

/// Does not follow symlinks.
fn chown_recursively(path: &Path, user: &User) -> std::io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| chown_recursively(&entry?.path(), user))?;
    }
    lchown(path, Some(user.uid.as_raw()), Some(user.gid.as_raw()))
}
