//! The launcher, `mesos containerizer launch`: prepares a container's first process, then runs the executor in it.
//!
//! The agent starts it with the executor's output files, and writes two lines to its standard input: the plan, and an
//! empty line once everything that needs the pid is done. The launcher reads the plan, begins a session, waits for the
//! empty line, switches to the executor's user and executes the executor. It uses no threads and no async runtime,
//! because it is started for every executor and should cost a few milliseconds at most.

use std::ffi::CString;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};

use nix::sys::prctl::set_name;
use nix::unistd::{
    ForkResult, Gid, Uid, User, dup2_stdin, fork, getegid, geteuid, getgrouplist, getgroups, setegid,
    seteuid, setgid, setgroups, setsid, setuid,
};
use rustix::net::{SendFlags, send};

use super::error::{LaunchError, step};
use super::mounts::View;
use super::seccomp::{Filters, Profile};
use super::{LaunchPlan, Program, Run, init, namespaces, rights};
use crate::containers::environment::{DEFAULT_PATH, is_variable};
use crate::containers::fetcher;
use crate::containers::tracker::process_tree::adopt_orphans;
use crate::error::with_causes;

/// A program that is part of this binary.
pub(crate) type BuiltIn = fn() -> ExitCode;

/// Carries out the plan on standard input, and runs its program: in this process if `built_in` has it, and otherwise
/// as a child. Returns when the program has exited.
pub(crate) fn main(built_in: impl FnOnce(&Program) -> Option<BuiltIn>) -> ExitCode {
    launch(built_in).unwrap_or_else(|error| {
        let why = with_causes(&error);
        eprintln!("{why}");
        // For the task's status. This fails once the standard input is that of the program.
        let _ = send(io::stdin(), why.as_bytes(), SendFlags::NOSIGNAL | SendFlags::DONTWAIT);
        ExitCode::FAILURE
    })
}

fn launch(built_in: impl FnOnce(&Program) -> Option<BuiltIn>) -> Result<ExitCode, LaunchError> {
    // The agent may have started it by a descriptor, and lists of processes would show its number.
    let _ = set_name(c"mesos");
    let mut line = Vec::new();
    let mut agent = io::stdin().lock();
    agent.read_until(b'\n', &mut line).map_err(step("read the plan"))?;
    let mut plan: LaunchPlan = serde_json::from_slice(&line).map_err(LaunchError::Plan)?;
    // A new session, so that signals from the agent's terminal do not arrive here.
    setsid().map_err(step("begin a session"))?;
    adopt_orphans().map_err(step("adopt orphans"))?;
    for file in &plan.cgroups {
        // 0 is the writer itself.
        std::fs::write(file, "0")
            .map_err(step(format!("enter the control group by `{}`", file.display())))?;
    }
    line.clear();
    if agent.read_until(b'\n', &mut line).map_err(step("wait for the agent"))? == 0 {
        // The agent is dead or has cancelled the launch.
        return Ok(ExitCode::FAILURE);
    }
    drop(agent);
    // Opened here, because the program's user may not be able to. This process has a session of its own, and no terminal
    // yet: the one that it opens will control it.
    let input = plan.input.as_deref().unwrap_or(Path::new("/dev/null"));
    let is_terminal = |path: &Path| path.starts_with("/dev/pts");
    let can_write = is_terminal(input) || std::fs::read_link(input).is_ok_and(|it| is_terminal(&it));
    let input = OpenOptions::new().read(true).write(can_write).open(input).map_err(step("open the input"))?;
    let status = plan.status.as_ref().map(File::create).transpose().map_err(step("note the status"))?;
    if let Some(score) = plan.oom_score {
        // Only root can make it lower than that of the agent. Then the container keeps the agent's.
        let _ = std::fs::write("/proc/self/oom_score_adj", score.to_string());
    }
    plan.commands.iter().try_for_each(run_before)?;
    let user = Identity::of(&plan)?;
    // The files of the outer container are there for this one, too.
    plan.no_new_privileges |= plan.enter.is_some_and(has_no_new_privileges);
    let directories = directories(&plan);
    let mut view = View::of_host(&plan, &user).map_err(step("open the sandbox"))?;
    // The status of the program goes to the file, or to the process that follows this one.
    let mut told: Box<dyn Write> = Box::new(io::sink());
    if namespaces::enter(&plan)? {
        let (from, to) = io::pipe().map_err(step("make a pipe"))?;
        // SAFETY: this process has one thread.
        match unsafe { fork() }.map_err(step("start the first process"))? {
            ForkResult::Parent { child } => {
                drop((to, view));
                // The agent waits until nobody has its socket any more.
                dup2_stdin(&input).map_err(step("replace the standard input"))?;
                return init::follow(child, from, status).map_err(step("wait for the container"));
            }
            ForkResult::Child => told = Box::new(to),
        }
    } else if let Some(status) = status {
        told = Box::new(status);
    }
    namespaces::furnish(&plan, &mut view)?;
    // Before the change of user, because only root may be able to enter the parents of the sandbox.
    view.enter(&directories).map_err(step(format!("enter `{}`", plan.directory.display())))?;
    rights::limit(&plan.limits).map_err(step("set the limits of processes"))?;
    rights::give_up(&plan, || user.take_on())?;
    let filters = plan.seccomp.iter().map(filters_of).collect::<io::Result<Vec<_>>>();
    let filters = filters.map_err(step("read the profile"))?;
    for (name, value) in plan.environment.iter().filter(|(name, value)| is_variable(name, value)) {
        // SAFETY: the launcher has no second thread that could read the environment.
        unsafe { std::env::set_var(name, value) };
    }
    dup2_stdin(&input).map_err(step("replace the standard input"))?;
    drop(input);
    let program = match plan.run {
        Run::Fetch(orders) => return Ok(fetcher::main(&orders)),
        Run::Program(program) => program,
    };
    if let Some(run) = built_in(&program) {
        filters.iter().try_for_each(Filters::install).map_err(step("limit the system calls"))?;
        return Ok(run());
    }
    let mut command = program.command();
    for filters in filters {
        filters.limit(&mut command);
    }
    // Never `exec`: this process adopts the container's orphans, and an arbitrary program would not reap them.
    init::run(command, told).map_err(step(format!("execute `{}`", program.path)))
}

/// The filters for the rights that this process has now.
fn filters_of(profile: &Profile) -> io::Result<Filters> {
    let held = caps::read(None, caps::CapSet::Permitted);
    let held = held.map_err(|error| io::Error::other(error.to_string()))?;
    profile.filters(&held).map_err(io::Error::other)
}

/// Whether no program that the process starts can gain rights by its file.
fn has_no_new_privileges(pid: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    status.lines().any(|line| line.strip_prefix("NoNewPrivs:").is_some_and(|it| it.trim() == "1"))
}

fn run_before(program: &Program) -> Result<(), LaunchError> {
    let status = program.command().env("PATH", DEFAULT_PATH).stdin(Stdio::null()).status();
    let status = status.map_err(step(format!("execute `{}`", program.path)))?;
    if status.success() { Ok(()) } else { Err(LaunchError::Command { program: program.clone(), status }) }
}

/// Where the program may start. An outer container with an image sees its sandbox, and that of this one in it, under another path.
fn directories(plan: &LaunchPlan) -> Vec<PathBuf> {
    let outer = plan.enter.and_then(|pid| std::fs::read_link(format!("/proc/{pid}/cwd")).ok());
    let own = plan.directory.file_name().zip(outer.as_ref());
    let own = own.map(|(name, outer)| outer.join("containers").join(name));
    // The user may be unable to reach the working directory of the outer container.
    let root = plan.enter.filter(|_| plan.root.is_none()).map(|_| PathBuf::from("/"));
    std::iter::once(plan.directory.clone()).chain(own).chain(outer).chain(root).collect()
}

/// A user, with everything that has to be looked up in files of the host.
pub(super) struct Identity(Option<(User, Vec<Gid>)>);

impl Identity {
    fn of(plan: &LaunchPlan) -> Result<Identity, LaunchError> {
        let Some(name) = &plan.user else { return Ok(Identity(None)) };
        let user = look_up(name)?;
        if user.uid == geteuid() {
            return Ok(Identity(None));
        }
        let name = CString::new(user.name.as_str()).map_err(step("name a user"))?;
        let mut groups =
            getgrouplist(&name, user.gid).map_err(step(format!("find the groups of `{}`", user.name)))?;
        groups.extend(plan.gids.iter().copied().map(Gid::from_raw));
        Ok(Identity(Some((user, groups))))
    }

    /// Whether it is not the launcher's own user.
    pub(super) fn is_another(&self) -> bool {
        self.0.is_some()
    }

    /// Calls `access` with the user's effective ids and groups. Leaving the effective uid 0 also clears the effective
    /// capabilities, until it is restored. See capabilities(7). Calls must not be nested.
    pub(super) fn with_permissions<T>(&self, access: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let Some((user, groups)) = &self.0 else { return access() };
        let (own_uid, own_gid, own_groups) = (geteuid(), getegid(), getgroups()?);
        setgroups(groups)?;
        setegid(user.gid)?;
        seteuid(user.uid)?;
        let result = access();
        seteuid(own_uid)?;
        setegid(own_gid)?;
        setgroups(&own_groups)?;
        result
    }

    fn take_on(&self) -> Result<(), LaunchError> {
        let Some((user, groups)) = &self.0 else { return Ok(()) };
        let switch = || {
            setgroups(groups)?;
            setgid(user.gid)?;
            setuid(user.uid)
        };
        switch().map_err(step(format!("become user `{}`", user.name)))
    }
}

/// Finds a user by name or uid. Uid 0 is refused: masters check for the name `root` when --root_submissions=false.
pub(crate) fn look_up(name: &str) -> Result<User, LaunchError> {
    let mut found = User::from_name(name).map_err(step(format!("look up user `{name}`")))?;
    if found.is_none()
        && let Ok(uid) = name.parse()
        && uid != 0
    {
        found = User::from_uid(Uid::from_raw(uid)).map_err(step(format!("look up user `{name}`")))?;
    }
    found.ok_or_else(|| LaunchError::UnknownUser(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_found_by_name_or_number_and_root_by_name_only() {
        assert!(look_up("root").unwrap().uid.is_root());
        for name in ["0", "00", "+0", "no-such-user"] {
            assert!(matches!(look_up(name), Err(LaunchError::UnknownUser(_))), "{name}");
        }
    }
}
