//! The launcher, `mesos containerizer launch`: sets up a container's first process, then runs its executor or
//! its task.
//!
//! The supervisor creates it with the executor's output pipes. Its stdin has two lines: the plan from the agent, and an
//! empty line once everything that needs the pid is done. The launcher reads the plan, calls setsid(2), waits
//! for the empty line, switches to the executor's user and runs the executor. It uses no threads and no async
//! runtime, because it runs for every executor and should cost a few milliseconds at most.

mod identity;
mod inheritance;
mod init;
mod mirror;
mod mounts;
mod namespaces;
mod privileges;
mod relay;
mod rootless;
mod seccomp;
mod secret;
mod seed;
mod slirp;

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};

use mesos_api::error::with_causes;
use mesos_api::try_eprintln;
use mesos_process_tree::adopt_orphans;
use nix::sys::stat::{Mode, umask};
use nix::unistd::{ForkResult, dup2_stdin, fork, geteuid, setsid};

use self::identity::Identity;
use self::mounts::MountView;
use crate::host::environment::{DEFAULT_PATH, is_variable};
use crate::host::error::{Failure, LaunchError, confirm, step};
use crate::images::fetcher;
use crate::plan::{Filters, LaunchPlan, Profile, Program, Run};

/// The entry point of a program that is built into this binary.
pub type BuiltIn = fn() -> ExitCode;

/// Executes the plan from stdin and runs its program: in this process if `built_in` provides it, otherwise as
/// a child. Returns when the program has exited.
pub fn main(built_in: impl FnOnce(&Program) -> Option<BuiltIn>) -> ExitCode {
    launch(built_in).unwrap_or_else(|error| {
        let why = with_causes(&error);
        try_eprintln!("{why}");
        // Send the error to the agent for the task's status update. This fails once stdin has been replaced
        // with the program's.
        Failure::Setup(why).send(io::stdin());
        ExitCode::FAILURE
    })
}

fn launch(built_in: impl FnOnce(&Program) -> Option<BuiltIn>) -> Result<ExitCode, LaunchError> {
    let mut line = Vec::new();
    let mut agent = io::stdin().lock();
    agent.read_until(b'\n', &mut line).map_err(step("read the plan"))?;
    let mut plan: LaunchPlan = serde_json::from_slice(&line).map_err(LaunchError::Plan)?;
    // Start a new session, so that no signal for a process group reaches another container.
    setsid().map_err(step("create a session"))?;
    init::reset_signals();
    adopt_orphans().map_err(step("adopt orphans"))?;
    for file in &plan.cgroups {
        // Writing 0 moves the calling process.
        std::fs::write(file, "0").map_err(step(format!("join the cgroup through `{}`", file.display())))?;
    }
    line.clear();
    if agent.read_until(b'\n', &mut line).map_err(step("wait for the agent"))? == 0 {
        // The agent has died or cancelled the launch.
        return Ok(ExitCode::FAILURE);
    }
    drop(agent);
    // Open stdin now, because the program's user may lack permission. This process leads a new session
    // without a terminal, so a terminal that it opens becomes its controlling terminal.
    let input = plan.input.as_deref().unwrap_or(Path::new("/dev/null"));
    let is_terminal = |path: &Path| path.starts_with("/dev/pts");
    let can_write = is_terminal(input) || std::fs::read_link(input).is_ok_and(|it| is_terminal(&it));
    // A shell's job control fails if the leader of its process group is outside its PID namespace. A process that
    // joins another container therefore acquires its terminal after the fork.
    let defers_terminal = can_write && plan.enter.is_some();
    let flags = if defers_terminal { nix::libc::O_NOCTTY } else { 0 };
    let input = OpenOptions::new()
        .read(true)
        .write(can_write)
        .custom_flags(flags)
        .open(input)
        .map_err(step("open the input"))?;
    if let Some(score) = plan.oom_score {
        // Only root can lower the score below the agent's. On failure, the container keeps the agent's score.
        let _ = std::fs::write("/proc/self/oom_score_adj", score.to_string());
    }
    plan.commands.iter().try_for_each(run_pre_exec_command)?;
    let user = Identity::of(&plan)?;
    if geteuid().is_root() && (plan.is_in_image || user.differs_from_launcher()) {
        inheritance::replace_session_keyring().map_err(step("create a session keyring"))?;
    }
    if plan.is_in_image {
        umask(Mode::from_bits_truncate(0o022));
    }
    // Inherit no_new_privs, because this container also sees the parent container's files.
    plan.no_new_privileges |= plan.enter.is_some_and(has_no_new_privileges);
    let directories = directories(&plan);
    let mut view = MountView::of_host(&plan, &user).map_err(step("open the sandbox"))?;
    // The program's wait status goes through a pipe to the process outside the PID namespace, if there is one.
    let mut status_writer: Box<dyn Write> = Box::new(io::sink());
    let joins_pids = namespaces::join_parent(&plan)?;
    let executor_address = if plan.is_rootless { rootless::enter(&plan)? } else { None };
    if namespaces::unshare_pids(&plan)? || joins_pids {
        let (from, to) = io::pipe().map_err(step("create a pipe"))?;
        // SAFETY: this process is single-threaded.
        match unsafe { fork() }.map_err(step("start the first process"))? {
            ForkResult::Parent { child } => {
                drop((to, view));
                // Only the child answers the supervisor.
                dup2_stdin(&input).map_err(step("replace the standard input"))?;
                return init::follow(child, from).map_err(step("wait for the container"));
            }
            ForkResult::Child => {
                status_writer = Box::new(to);
                // A child does not inherit this. In a shared PID namespace, orphans would outlive their container.
                adopt_orphans().map_err(step("adopt orphans"))?;
            }
        }
        if defers_terminal {
            setsid().map_err(step("create a session"))?;
        }
    }
    if defers_terminal {
        rustix::process::ioctl_tiocsctty(&input)
            .map_err(io::Error::from)
            .map_err(step("acquire the terminal"))?;
    }
    namespaces::setup_rootfs(&plan, &mut view)?;
    // Before switching users, because the sandbox's ancestors may be accessible only to root.
    view.enter(&directories).map_err(step(format!("enter `{}`", plan.directory.display())))?;
    if let Some(account) = plan.account.as_ref().filter(|_| plan.is_rootless) {
        rootless::set_groups(account).map_err(step("set the supplementary groups"))?;
    }
    let built_in = if let Run::Program(program) = &plan.run { built_in(program) } else { None };
    if let Some(address) = executor_address {
        plan.environment.insert("LIBPROCESS_IP".to_owned(), address.ip().to_string());
        let name =
            if built_in.is_some() { mesos_api::built_in::EXECUTOR_PORT_VARIABLE } else { "LIBPROCESS_PORT" };
        plan.environment.insert(name.to_owned(), address.port().to_string());
    }
    privileges::limit(&plan.limits).map_err(step("set rlimits"))?;
    privileges::drop_privileges(&plan, || user.switch_user())?;
    let input = if plan.is_in_image { adapt_to_image(&mut plan, input) } else { input };
    let filters = plan.seccomp.iter().map(filters_of).collect::<io::Result<Vec<_>>>();
    let filters = filters.map_err(step("read the profile"))?;
    for (name, value) in plan.environment.iter().filter(|(name, value)| is_variable(name, value)) {
        // SAFETY: the launcher is single-threaded, so nothing reads the environment concurrently.
        unsafe { std::env::set_var(name, value) };
    }
    let control = io::stdin().as_fd().try_clone_to_owned().map_err(step("keep the supervisor's socket"))?;
    dup2_stdin(&input).map_err(step("replace the standard input"))?;
    drop(input);
    let program = match &plan.run {
        Run::Fetch(request) => {
            filters.iter().try_for_each(Filters::install).map_err(step("limit the system calls"))?;
            confirm(control);
            return Ok(fetcher::main(request));
        }
        Run::Program(program) | Run::Task(program) => program,
    };
    if let Some(run) = built_in {
        filters.iter().try_for_each(Filters::install).map_err(step("limit the system calls"))?;
        confirm(control);
        return Ok(run());
    }
    let mut command = program.command();
    if matches!(plan.run, Run::Task(_)) {
        init::detach(&mut command);
    }
    for filters in filters {
        filters.limit(&mut command);
    }
    // Never `exec`: this process adopts the container's orphans, and an arbitrary program would not reap them.
    let child =
        command.spawn().map_err(step(format!("execute `{}`", program.path))).inspect_err(|error| {
            Failure::Exec(with_causes(error)).send(&control);
        })?;
    init::run(child, control, status_writer).map_err(step("wait for the program"))
}

/// Adds the variables that Docker sets, and returns the program's stdin.
fn adapt_to_image(plan: &mut LaunchPlan, input: File) -> File {
    let hostname = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    plan.environment.entry("HOSTNAME".to_owned()).or_insert(hostname);
    if input.is_terminal() {
        plan.environment.entry("TERM".to_owned()).or_insert_with(|| "xterm".to_owned());
    }
    // Through the host's mount of `/dev/null`, root could change the device's owner and mode.
    let null = Path::new("/dev/null");
    if plan.input.as_deref().is_none_or(|path| path == null) {
        File::open(null).unwrap_or(input)
    } else {
        input
    }
}

/// Compiles a profile for this process's current capabilities.
fn filters_of(profile: &Profile) -> io::Result<Filters> {
    let held = caps::read(None, caps::CapSet::Permitted);
    let held = held.map_err(|error| io::Error::other(error.to_string()))?;
    profile.filters(&held).map_err(io::Error::other)
}

/// Returns whether a process has no_new_privs set. See prctl(2).
fn has_no_new_privileges(pid: u32) -> bool {
    shows_no_new_privs(&std::fs::read(format!("/proc/{pid}/status")).unwrap_or_default())
}

/// Reads the `NoNewPrivs` field of proc_pid_status(5). The file begins with the process name, which a task chooses and
/// which need not be UTF-8.
fn shows_no_new_privs(status: &[u8]) -> bool {
    let mut lines = status.split(|byte| *byte == b'\n');
    lines.any(|line| line.strip_prefix(b"NoNewPrivs:").is_some_and(|value| value.trim_ascii() == b"1"))
}

fn run_pre_exec_command(program: &Program) -> Result<(), LaunchError> {
    let status = program.command().env("PATH", DEFAULT_PATH).stdin(Stdio::null()).status();
    let status = status.map_err(step(format!("execute `{}`", program.path)))?;
    if status.success() { Ok(()) } else { Err(LaunchError::Command { program: program.clone(), status }) }
}

/// Returns the candidate working directories, in order of preference.
fn directories(plan: &LaunchPlan) -> Vec<PathBuf> {
    // The user may be unable to access the parent container's working directory.
    let root = plan.enter.filter(|_| plan.root.is_none()).map(|_| PathBuf::from("/"));
    std::iter::once(plan.directory.clone()).chain(root).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::users::look_up;

    #[test]
    fn a_process_name_that_is_not_utf8_does_not_hide_no_new_privs() {
        assert!(shows_no_new_privs(b"Name:\t\xff\xfe\nNoNewPrivs:\t1\n"));
        assert!(!shows_no_new_privs(b"Name:\tNoNewPrivs: 1\nNoNewPrivs:\t0\n"));
    }

    #[test]
    fn a_user_is_found_by_name_or_number_and_root_by_name_only() {
        assert!(look_up("root").unwrap().uid.is_root());
        assert_eq!(look_up("1900000007").unwrap().gid.as_raw(), 1_900_000_007);
        for name in ["0", "4294967295", "00", "+0", "no-such-user"] {
            assert!(matches!(look_up(name), Err(LaunchError::UnknownUser(_))), "{name}");
        }
    }
}
