//! Passes the containers to the next supervisor: running ones across execve(2), and exited ones in a file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};

use super::Held;
use super::agent::Program;
use crate::EXITS;
use crate::descriptors::{Inherited, close_all_on_exec};
use crate::output::{Output, Sink};
use crate::table::Table;

/// The variable with the descriptor of the previous program's state.
const STATE_VARIABLE: &str = "MESOS_SUPERVISOR_STATE";
/// How long an upgrade waits for writes to a slow disk. After that, the next agent tries again.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The table, and each container's name, control socket, pipes and sink.
type Saved = (Table, Vec<(String, Inherited, Option<([Inherited; 2], Sink)>)>);

/// Executes `program` in this process, which stays the parent of the containers. Returns only if that fails.
pub(super) fn upgrade(table: &Table, held: &BTreeMap<String, Held>, program: &Program) -> io::Result<()> {
    let deadline = Instant::now() + PAUSE_TIMEOUT;
    let mut paused = BTreeMap::new();
    for (name, output) in held.iter().filter_map(|(name, it)| Some((name, it.output.as_ref()?))) {
        paused.insert(name, (&output.pipes, output.pause(deadline).ok_or(io::ErrorKind::TimedOut)?));
    }
    let output = |name| paused.get(name).map(|(pipes, sink)| (pipes, &**sink));
    let held: Vec<_> = held.iter().map(|(name, it)| (name, &it.control, output(name))).collect();
    let execute = || {
        let mut state = File::from(memfd_create("supervisor", MemfdFlags::CLOEXEC)?);
        state.write_all(&serde_json::to_vec(&(table, held))?)?;
        let state = Inherited(state.into());
        let mut command = program.command();
        command.args(std::env::args_os().skip(2)).env(STATE_VARIABLE, serde_json::to_string(&state)?);
        Err(command.exec())
    };
    let failed = execute();
    close_all_on_exec();
    failed
}

/// Returns what the previous supervisor has left.
pub(super) fn take_over(directory: &Path) -> io::Result<(Table, BTreeMap<String, Held>)> {
    let Ok(number) = std::env::var(STATE_VARIABLE) else {
        // After a power loss, the file may be torn. The agent then reports that the exit statuses are unknown.
        let table =
            fs::read(directory.join(EXITS)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let _ = fs::remove_file(directory.join(EXITS));
        return Ok((table.filter(Table::have_all_exited).unwrap_or_default(), BTreeMap::new()));
    };
    let _state: Inherited = serde_json::from_str(&number)?;
    let (table, saved): Saved = serde_json::from_slice(&fs::read(format!("/proc/self/fd/{number}"))?)?;
    let held = saved.into_iter().map(|(name, control, output)| {
        let output = output.map(|(pipes, sink)| Output::start(pipes, sink)).transpose()?;
        Ok((name, Held { control, output }))
    });
    Ok((table, held.collect::<io::Result<_>>()?))
}

/// Writes a table whose containers have all exited.
pub(super) fn save_exits(directory: &Path, table: &Table) -> io::Result<()> {
    if table.is_empty() { Ok(()) } else { fs::write(directory.join(EXITS), serde_json::to_vec(table)?) }
}
