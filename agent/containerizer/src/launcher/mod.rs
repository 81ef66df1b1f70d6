//! The launcher: the code that runs in a container's forked first process. `launch` has its steps in order.
//!
//! Its stdin has two lines: the plan from the agent, and an empty line once everything that needs the pid is done. It uses no
//! threads and no async runtime, because it runs for every container and should cost a few milliseconds at most.

mod connect;
mod identity;
mod inheritance;
mod init;
mod input;
mod linker;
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

use std::io::{self, BufRead};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};

use mesos_api::error::with_causes;
use mesos_api::try_eprintln;
use mesos_process_tree::{adopt_orphans, explain_exec_error};
use mesos_supervisor::fork_server::Inheritance;
use mesos_supervisor::{Failure, confirm};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{geteuid, setsid};

use self::identity::Identity;
use self::init::{Forked, Parent};
use self::input::Input;
use self::mounts::MountView;
use crate::host::environment::{DEFAULT_PATH, is_variable};
use crate::host::error::{LaunchError, step};
use crate::images::fetcher;
use crate::plan::{Cgroup, Filters, LaunchPlan, Profile, Program, Run};
use crate::sandbox::archive;

/// The entry point of a program that is built into this binary.
pub type BuiltIn = fn() -> ExitCode;

/// Executes the plan from stdin and runs its program, in this process if `built_in` provides it. Returns when the program
/// has exited.
pub fn main(inheritance: Inheritance, built_in: impl FnOnce(&Program) -> Option<BuiltIn>) -> ExitCode {
    launch(inheritance, built_in).unwrap_or_else(|error| {
        let why = with_causes(&error);
        try_eprintln!("{why}");
        // For the task's status update. This fails once stdin has been replaced with the program's.
        Failure::Setup(why).send(io::stdin());
        ExitCode::FAILURE
    })
}

fn launch(
    Inheritance { is_in_cgroup, supervisor }: Inheritance,
    built_in: impl FnOnce(&Program) -> Option<BuiltIn>,
) -> Result<ExitCode, LaunchError> {
    // 1. Become the container's first process, and wait until the agent has isolated it.
    let mut plan: LaunchPlan = serde_json::from_slice(&read_line()?).map_err(LaunchError::Plan)?;
    // A new session, so that no signal for a process group reaches another container.
    setsid().map_err(step("create a session"))?;
    init::reset_signals();
    adopt_orphans().map_err(step("adopt orphans"))?;
    if !is_in_cgroup {
        plan.cgroups.iter().try_for_each(join_cgroup)?;
    }
    if read_line()?.is_empty() {
        // The agent has died or cancelled the launch.
        return Ok(ExitCode::FAILURE);
    }

    // 2. Do what needs the host's files and the agent's privileges.
    let input = Input::open(&plan).map_err(step("open the input"))?;
    plan.oom_score.into_iter().for_each(set_oom_score);
    plan.commands.iter().try_for_each(run_pre_exec_command)?;
    let user = Identity::of(&plan);
    drop_inherited_state(&plan, &user)?;
    // This container also sees the parent container's files.
    plan.no_new_privileges |= plan.enter.is_some_and(has_no_new_privileges);
    let user_namespace = namespaces::open_user_namespace(&plan).map_err(step("create a user namespace"))?;
    let mut view = MountView::of_host(&plan, &user).map_err(step("open the sandbox"))?;

    // 3. Enter the namespaces. A PID namespace applies only to children, so this process then stays outside and waits.
    let joins_pids = namespaces::join_parent(&plan)?;
    let executor_address = if plan.is_rootless { rootless::enter(&plan)? } else { None };
    let mut parent = Parent::Supervisor(supervisor);
    if namespaces::unshare_pids(&plan)? || joins_pids {
        match init::fork().map_err(step("start the first process"))? {
            Forked::Inside(outside) => parent = outside,
            Forked::Outside(child) => {
                drop((view, user_namespace));
                let control = input.replace_stdin()?;
                return child.follow(control, plan.has_init, &parent).map_err(step("wait for the container"));
            }
        }
    }
    input.acquire_terminal().map_err(step("acquire the terminal"))?;

    // 4. Mount the filesystems. Enter the working directory now, because its ancestors may be accessible only to root.
    user.create_files_as_its_root().map_err(step("change the filesystem IDs"))?;
    namespaces::setup_rootfs(&plan, &mut view)?;
    view.enter(&directories(&plan)).map_err(step(format!("enter `{}`", plan.directory.display())))?;

    // 5. Drop the privileges.
    if let Some(account) = plan.account.as_ref().filter(|_| plan.is_rootless) {
        rootless::set_groups(account).map_err(step("set the supplementary groups"))?;
    }
    privileges::limit(&plan.limits).map_err(step("set rlimits"))?;
    if let Some(namespace) = user_namespace {
        user.enter(namespace)
            .and_then(|()| namespaces::hand_over(&plan))
            .map_err(step("enter the user namespace"))?;
        // Now, because without CAP_SYS_ADMIN a filter needs no_new_privs, under which `sudo` would fail.
        let profiles = std::mem::take(&mut plan.seccomp);
        seccomp::install_as_root(&profiles, plan.capabilities.as_ref())
            .map_err(step("limit the system calls"))?;
    }
    privileges::drop_privileges(&plan, || user.switch_user())?;
    let filters = plan.seccomp.iter().map(filters_of).collect::<io::Result<Vec<_>>>();
    let filters = filters.map_err(step("read the profile"))?;

    // 6. Run the program.
    let built_in = match &plan.run {
        Run::Program(program) => built_in(program).or_else(|| archive::program(&program.path)),
        Run::Task(program) => archive::program(&program.path),
        Run::Fetch(_) => None,
    };
    if let Some(address) = executor_address {
        let port =
            if built_in.is_some() { mesos_api::built_in::EXECUTOR_PORT_VARIABLE } else { "LIBPROCESS_PORT" };
        plan.environment.insert("LIBPROCESS_IP".to_owned(), address.ip().to_string());
        plan.environment.insert(port.to_owned(), address.port().to_string());
    }
    set_environment(&mut plan, input.is_terminal());
    // A process that has acquired its terminal leads a session already.
    let detaches = (matches!(plan.run, Run::Task(_)) || !plan.has_init) && !input.defers_terminal();
    let control = input.in_root(&plan).replace_stdin()?;
    match (&plan.run, built_in) {
        (Run::Fetch(request), _) => call(|| fetcher::main(request), &filters, control, &parent),
        (Run::Program(program), None) if program.path == mesos_api::built_in::CONNECT => {
            call(|| connect::main(&program.arguments), &filters, control, &parent)
        }
        (_, Some(main)) => call(main, &filters, control, &parent),
        (Run::Program(program) | Run::Task(program), None) => {
            let mut command = program.command();
            if detaches {
                init::detach(&mut command);
            }
            filters.into_iter().for_each(|filters| filters.limit(&mut command));
            let error = if plan.has_init {
                match init::spawn(&mut command) {
                    Ok(child) => {
                        return init::run(child, control, &parent).map_err(step("wait for the program"));
                    }
                    Err(error) => error,
                }
            } else {
                parent.around_exec(|| command.exec())
            };
            Ok(not_executed(program, error, control))
        }
    }
}

/// Reports that the program could not be executed, and returns the status that a shell would. See "Exit Status for Commands"
/// in POSIX's Shell Command Language.
fn not_executed(program: &Program, error: io::Error, control: OwnedFd) -> ExitCode {
    let status = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
    let error = explain_exec_error(program.path.as_ref(), error);
    let why = with_causes(&step(format!("execute `{}`", program.path))(error));
    try_eprintln!("{why}");
    Failure::Exec(why).send(control);
    ExitCode::from(status)
}

/// Returns the next line of stdin, or nothing at its end.
fn read_line() -> Result<Vec<u8>, LaunchError> {
    let mut line = Vec::new();
    io::stdin().lock().read_until(b'\n', &mut line).map_err(step("hear from the agent"))?;
    Ok(line)
}

fn join_cgroup(cgroup: &Cgroup) -> Result<(), LaunchError> {
    // Moving a whole process makes the kernel synchronize with all CPUs. A thread that moves itself through `tasks` avoids that.
    let file = match cgroup {
        Cgroup::V1(directory) => directory.join("tasks"),
        Cgroup::V2(directory) => directory.join("cgroup.procs"),
    };
    std::fs::write(&file, "0").map_err(step(format!("join the cgroup through `{}`", file.display())))
}

fn set_oom_score(score: u32) {
    // Only root can lower the score below the agent's. On failure, the container keeps the agent's score.
    let _ = std::fs::write("/proc/self/oom_score_adj", score.to_string());
}

fn drop_inherited_state(plan: &LaunchPlan, user: &Identity) -> Result<(), LaunchError> {
    if geteuid().is_root() && (plan.is_in_image || user.differs_from_launcher()) {
        inheritance::replace_session_keyring().map_err(step("create a session keyring"))?;
    }
    if plan.is_in_image {
        umask(Mode::from_bits_truncate(0o022));
    }
    // This program's allocator has disabled transparent huge pages, which would last across execve(2).
    nix::sys::prctl::set_thp_disable(false).map_err(step("enable transparent huge pages"))
}

/// Exports the plan's variables. In an image, adds those that Docker sets.
fn set_environment(plan: &mut LaunchPlan, has_terminal: bool) {
    if plan.is_in_image {
        let hostname = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
        plan.environment.entry("HOSTNAME".to_owned()).or_insert(hostname);
        if has_terminal {
            plan.environment.entry("TERM".to_owned()).or_insert_with(|| "xterm".to_owned());
        }
    }
    for (name, value) in plan.environment.iter().filter(|(name, value)| is_variable(name, value)) {
        // SAFETY: the launcher is single-threaded, so nothing reads the environment concurrently.
        unsafe { std::env::set_var(name, value) };
    }
}

/// Runs a built-in program in this process.
fn call(
    main: impl FnOnce() -> ExitCode,
    filters: &[Filters],
    control: OwnedFd,
    parent: &Parent,
) -> Result<ExitCode, LaunchError> {
    parent.die_with().map_err(step("watch the supervisor"))?;
    filters.iter().try_for_each(Filters::install).map_err(step("limit the system calls"))?;
    confirm(control);
    Ok(main())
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
