//! Runs the ranks of one step on this node, for as long as the client stays connected.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use mesos_batch_api::{Exit, Usage};
use nix::libc::{SIGKILL, SIGTERM};
use nix::sys::signal::{Signal, kill};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{AccessFlags, Pid, access, getsid, setsid};
use rustix::io::{FdFlags, fcntl_setfd};
use tokio::sync::{broadcast, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::connection::{Connection, Reader};
use super::messages::{FromNode, Reply, ToNode};
use super::mpi::{Access, Servers, ToExchange};
use super::output::{Outbox, Output};
use super::server::Node;
use super::stdio::{self, End, Files};
use super::{NodeLaunch, RankSpec, Stream};
use crate::affinity;
use crate::environment::STEP_VARIABLE;
use crate::oom::OomKills;
use crate::spawn::Limits;
use crate::task_pid::RankEnvironment;

const OUTBOX_FRAMES: usize = 8;
/// How far a rank may fall behind in reading stdin before it blocks the input of the other ranks.
const INPUT_CHUNKS: usize = 128;
/// The longest delay between the two copies of a signal. See [`SignalFilter`].
const DUPLICATE_WINDOW: Duration = Duration::from_secs(1);

/// The directory of the PMIx server, in the sandbox. The agent serves no file in it.
const PMIX_DIRECTORY: &str = ".pmix.mesos-private";

/// How a rank ended, or why it did not start.
type RankEnd = (u32, io::Result<(Exit, Usage)>);

/// Serves a [`Purpose::Launch`](super::messages::Purpose::Launch).
///
/// The client closes the connection. If the server did, unread input would reset it, and discard the last output.
pub(super) async fn run(
    node: &Node,
    sequence: u64,
    launch: &NodeLaunch,
    connection: &mut Connection,
) -> io::Result<()> {
    let signals = node.signals.subscribe();
    let (ends, ended) = mpsc::unbounded_channel();
    let (to_exchange, mut for_exchange) = mpsc::unbounded_channel();
    let mpi = match start_mpi(node, launch, to_exchange).await {
        Ok(mpi) => mpi,
        Err(error) => {
            return connection.writer.send(&Reply::Failed(format!("cannot serve PMIx: {error}"))).await;
        }
    };
    let mut ranks = Ranks {
        mpi,
        node,
        sequence,
        launch,
        processes: Processes::new(&node.sandbox, launch.step),
        terminal: None,
        limits: Limits::new(&launch.rlimits),
        oom_kills: OomKills::now(),
    };
    let Streams { inputs, outputs, feeders: _feeders } = tokio::select! {
        streams = ranks.start(ends) => streams?,
        () = connection.reader.closed() => return Ok(()),
    };
    connection.writer.send(&Reply::Accepted).await?;
    let (outbox, mut frames) = mpsc::channel::<(FromNode, Vec<u8>)>(OUTBOX_FRAMES);
    let (input, chunks) = mpsc::channel(1);
    let write = async {
        while let Some((message, data)) = frames.recv().await {
            connection.writer.send_with_data(&message, &data).await?;
        }
        Ok(())
    };
    let notify = async { post(&outbox, FromNode::Terminating(node.terminated(sequence).await)).await };
    let forward_mpi = async {
        while let Some((message, data)) = for_exchange.recv().await {
            outbox.send((FromNode::Mpi(message), data)).await.map_err(io::Error::other)?;
        }
        Ok(())
    };
    tokio::try_join!(
        biased;
        ranks.control(&mut connection.reader, input, signals),
        notify,
        forward_mpi,
        ranks.supervise(ended, outputs, &outbox),
        broadcast_input(chunks, inputs, &outbox),
        write,
    )?;
    Ok(())
}

async fn start_mpi(
    node: &Node,
    launch: &NodeLaunch,
    to_exchange: mpsc::UnboundedSender<(ToExchange, Vec<u8>)>,
) -> io::Result<Option<Servers>> {
    let Some(world) = launch.world.clone() else { return Ok(None) };
    let directory = node.sandbox.join(PMIX_DIRECTORY);
    tokio::task::spawn_blocking(move || Servers::start(world, &directory, to_exchange).map(Some)).await?
}

async fn post(outbox: &Outbox, message: FromNode) -> io::Result<()> {
    outbox.send((message, Vec::new())).await.map_err(io::Error::other)
}

async fn broadcast_input(
    mut chunks: mpsc::Receiver<Bytes>,
    inputs: Vec<mpsc::Sender<Bytes>>,
    outbox: &Outbox,
) -> io::Result<()> {
    while let Some(chunk) = chunks.recv().await.filter(|chunk| !chunk.is_empty()) {
        for input in &inputs {
            // A rank may close its stdin.
            let _ = input.send(chunk.clone()).await;
        }
        post(outbox, FromNode::InputTaken).await?;
    }
    Ok(())
}

struct Ranks<'a> {
    node: &'a Node,
    sequence: u64,
    launch: &'a NodeLaunch,
    processes: Processes,
    terminal: Option<End>,
    limits: Limits,
    oom_kills: OomKills,
    mpi: Option<Servers>,
}

#[derive(Default)]
struct Streams {
    inputs: Vec<mpsc::Sender<Bytes>>,
    outputs: Vec<Output>,
    feeders: JoinSet<io::Result<()>>,
}

impl Ranks<'_> {
    /// Each rank eventually has one entry in `ends`.
    async fn start(&mut self, ends: mpsc::UnboundedSender<RankEnd>) -> io::Result<Streams> {
        let (launch, directory) = (self.launch.clone(), self.directory());
        let mut files = tokio::task::spawn_blocking(move || Files::open(&launch, &directory)).await?;
        let mut streams = Streams::default();
        for spec in &self.launch.ranks {
            let started = match &mut files {
                Ok(files) => self.start_rank(spec, files, &mut streams, ends.clone()),
                Err(error) => Err(io::Error::other(error.to_string())),
            };
            if let Err(error) = started {
                let _ = ends.send((spec.rank, Err(error)));
            }
        }
        Ok(streams)
    }

    fn directory(&self) -> PathBuf {
        let shipped = self.node.directories.as_ref().and_then(|it| it.translate(&self.launch.directory));
        shipped.unwrap_or_else(|| self.node.sandbox.join(&self.launch.directory))
    }

    fn start_rank(
        &mut self,
        spec: &RankSpec,
        files: &mut Files,
        streams: &mut Streams,
        ends: mpsc::UnboundedSender<RankEnd>,
    ) -> io::Result<()> {
        let access = self.mpi.as_mut().map(|mpi| mpi.admit(spec.rank)).transpose()?;
        let mut command = self.command(spec, access.unwrap_or_default())?;
        let stdio = files.connect(&mut command, spec, self.launch.is_line_buffered)?;
        let (rank, is_reaped) = (spec.rank, Arc::new(AtomicBool::new(false)));
        let reaped = is_reaped.clone();
        let on_exit = Box::new(move |exit, usage| {
            reaped.store(true, Ordering::Relaxed);
            let _ = ends.send((rank, Ok((exit, usage))));
        });
        let spawned = self.node.if_running(self.sequence, || self.node.host.spawn(&mut command, on_exit));
        let pid = spawned.ok_or_else(|| io::Error::other("the job is being terminated"))??;
        self.processes.ranks.insert(pid, is_reaped);
        if let Some(end) = stdio.input {
            let (input, chunks) = mpsc::channel(INPUT_CHUNKS);
            streams.inputs.push(input);
            streams.feeders.spawn(stdio::feed(end, chunks, spec.terminal.is_some()));
        }
        streams.outputs.extend(stdio.outputs);
        self.terminal = self.terminal.take().or(stdio.terminal);
        Ok(())
    }

    fn command(&self, spec: &RankSpec, Access { env: of_mpi, socket }: Access) -> io::Result<Command> {
        let (program, arguments) = self.launch.argv.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut command = Command::new(self.resolve(program.as_ref()));
        command.args(arguments).current_dir(self.directory());
        let (mask, has_terminal) = (self.launch.umask.map(Mode::from_bits_truncate), spec.terminal.is_some());
        let limits = self.limits.clone();
        let ranks = &self.launch.ranks;
        let local_rank = ranks.iter().position(|it| it.rank == spec.rank);
        let cpus = local_rank
            .zip(self.launch.cpus_per_rank)
            .and_then(|(it, each)| affinity::of_rank(it, ranks.len(), each));
        let given = self.variables(spec);
        let for_open_mpi = super::mpi::exclusion_of_bridges(&given).into_iter().collect();
        // The step's own `SLURM_CPU_BIND` is an option of the next `srun`, so it stays.
        let mut environment = RankEnvironment::new(
            [affinity::variables(cpus.as_ref()).into(), given, for_open_mpi, of_mpi].concat(),
        )?;
        let prepare = move || {
            setsid()?;
            cpus.iter().try_for_each(affinity::bind)?;
            limits.apply()?;
            if let Some(socket) = &socket {
                fcntl_setfd(socket, FdFlags::empty())?;
            }
            // SAFETY: this runs once, after the fork, and the closure lives until the program is executed.
            unsafe { environment.install() };
            if let Some(mask) = mask {
                umask(mask);
            }
            if has_terminal {
                // SAFETY: the terminal has just been duplicated to stdin, and stays open.
                rustix::process::ioctl_tiocsctty(unsafe { BorrowedFd::borrow_raw(0) })?;
            }
            Ok(())
        };
        // SAFETY: `prepare` makes only system calls, and does not allocate.
        unsafe { command.pre_exec(prepare) };
        Ok(command)
    }

    /// Searches `PATH`, and then the working directory.
    fn resolve(&self, program: &Path) -> PathBuf {
        if program.components().count() > 1 {
            return program.to_owned();
        }
        let path = self.launch.env.iter().rfind(|(name, _)| name == "PATH");
        let folders =
            path.into_iter().flat_map(|(_, path)| std::env::split_paths(path)).chain([PathBuf::new()]);
        let mut candidates = folders.map(|folder| self.directory().join(folder).join(program));
        candidates
            .find(|it| it.is_file() && access(it, AccessFlags::X_OK).is_ok())
            .unwrap_or_else(|| program.to_owned())
    }

    /// Later variables override earlier ones.
    fn variables(&self, spec: &RankSpec) -> Vec<(String, String)> {
        let mut own = vec![(STEP_VARIABLE, self.processes.marker.clone())];
        if !self.node.gpus.is_empty() {
            own.extend([
                ("SLURM_JOB_GPUS", self.node.gpus.join(",")),
                ("SLURM_STEP_GPUS", self.devices(&spec.gpus)),
                ("SLURM_GPUS_ON_NODE", self.launch.gpus.len().to_string()),
                ("CUDA_VISIBLE_DEVICES", self.devices(&spec.gpus)),
            ]);
        }
        let given = self.launch.env.iter().chain(&spec.env).chain(&self.node.env).cloned();
        given.chain(own.into_iter().map(|(name, value)| (name.to_owned(), value))).collect()
    }

    fn devices(&self, places: &[u32]) -> String {
        let ids = places.iter().filter_map(|&place| self.node.gpus.get(place as usize).cloned());
        ids.collect::<Vec<_>>().join(",")
    }

    /// Handles the client's messages and the worker's signals. Never waits for a rank or for the client to read.
    async fn control(
        &self,
        reader: &mut Reader,
        input: mpsc::Sender<Bytes>,
        mut signals: broadcast::Receiver<(i32, Option<u32>)>,
    ) -> io::Result<()> {
        let mut filter = SignalFilter::default();
        loop {
            let (message, data) = tokio::select! {
                frame = reader.receive_with_data() => frame?,
                signal = signals.recv() => {
                    if let Ok((signal, step)) = signal
                        && step.is_none_or(|id| id == self.launch.step)
                        && !filter.suppress(signal, Sender::Worker, Instant::now())
                    {
                        self.processes.signal(signal);
                    }
                    continue;
                }
            };
            match message {
                ToNode::Input => input.try_send(data).map_err(io::Error::other)?,
                ToNode::Signal(signal) if filter.suppress(signal, Sender::Client, Instant::now()) => {}
                // A termination sends SIGTERM to both the ranks and `srun`. The ranks must not get it twice.
                ToNode::Signal(SIGTERM) => {
                    _ = self.node.if_running(self.sequence, || self.processes.signal(SIGTERM))
                }
                ToNode::Signal(signal) => self.processes.signal(signal),
                ToNode::Mpi(message) => {
                    if let Some(mpi) = &self.mpi {
                        mpi.receive(message, data);
                    }
                }
                ToNode::Resize(size) => self.terminal.iter().try_for_each(|it| stdio::resize(it, size))?,
            }
        }
    }

    /// Reports the output and the exit of each rank.
    async fn supervise(
        &self,
        mut ended: mpsc::UnboundedReceiver<RankEnd>,
        outputs: Vec<Output>,
        outbox: &Outbox,
    ) -> io::Result<()> {
        let exited = watch::Sender::new(());
        let forwarders: JoinSet<_> =
            outputs.into_iter().map(|it| it.forward(outbox.clone(), exited.subscribe())).collect();
        let (mut total, mut has_failed) = (Usage::default(), false);
        while let Some((rank, end)) = ended.recv().await {
            let (exit, usage) = match end {
                Ok(end) => end,
                Err(error) => (self.report_failure(rank, &error, outbox).await?, Usage::default()),
            };
            let sampled_kib = self.node.host.peak_memory_kib(self.launch.step);
            total.add_node(&Usage { peak_memory_kib: usage.peak_memory_kib.max(sampled_kib), ..usage });
            has_failed |= exit.status() != 0;
            let is_missed = self.mpi.as_ref().is_some_and(|mpi| mpi.is_missed(rank, &exit));
            post(outbox, FromNode::Exited { rank, exit }).await?;
            if is_missed {
                post(outbox, FromNode::Mpi(ToExchange::Left(rank))).await?;
            }
        }
        self.kill_remaining();
        drop(exited);
        if let Some(error) = forwarders.join_all().await.into_iter().find_map(Result::err) {
            post(outbox, FromNode::OutputLost(error.to_string())).await?;
        }
        if let Some(message) = self.oom_kills.describe_later() {
            let text = format!("srun: error: out of memory: {message}\n");
            outbox.send((FromNode::Output(Stream::Stderr), text.into())).await.map_err(io::Error::other)?;
            if has_failed {
                post(outbox, FromNode::OutOfMemory).await?;
            }
        }
        post(outbox, FromNode::Done(total)).await
    }

    /// As in Slurm, a rank that cannot be executed exits with the `errno`.
    async fn report_failure(&self, rank: u32, error: &io::Error, outbox: &Outbox) -> io::Result<Exit> {
        let program = self.launch.argv.first().cloned().unwrap_or_default();
        let text = format!("srun: error: task {rank}: cannot start {program}: {error}\n");
        outbox.send((FromNode::Output(Stream::Stderr), text.into())).await.map_err(io::Error::other)?;
        Ok(Exit { code: error.raw_os_error().unwrap_or(1), signal: 0 })
    }

    /// During a termination, the processes keep their grace period, after which the worker kills them.
    fn kill_remaining(&self) {
        self.node.if_running(self.sequence, || self.processes.kill(self.node.host.descendants()));
    }
}

impl Drop for Ranks<'_> {
    fn drop(&mut self) {
        self.kill_remaining();
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Sender {
    Worker,
    Client,
}

/// A signal for the whole job arrives twice, in either order: from the worker, and forwarded by the job's `srun`. A second
/// delivery could interrupt the checkpoint that the first has started.
#[derive(Default)]
struct SignalFilter {
    latest: Option<(i32, Sender, Instant)>,
}

impl SignalFilter {
    /// Records a signal, and returns whether it is the second copy.
    fn suppress(&mut self, signal: i32, sender: Sender, now: Instant) -> bool {
        let is_duplicate = self.latest.is_some_and(|(number, from, at)| {
            number == signal && from != sender && now < at + DUPLICATE_WINDOW
        });
        self.latest = (!is_duplicate).then_some((signal, sender, now));
        is_duplicate
    }
}

/// The processes of a step. Each rank leads a session.
struct Processes {
    /// The value of [`STEP_VARIABLE`], which also identifies the processes that have left their session.
    marker: String,
    /// Whether each rank has been reaped, after which its PID can be reused.
    ranks: BTreeMap<Pid, Arc<AtomicBool>>,
}

impl Processes {
    fn new(sandbox: &Path, step: u32) -> Processes {
        Processes { marker: format!("{}.{step}", sandbox.display()), ranks: BTreeMap::new() }
    }

    /// Signals process groups, so that a program also gets the signal if the rank is a script around it.
    fn signal(&self, signal: i32) {
        for (pid, _) in self.ranks.iter().filter(|(_, is_reaped)| !is_reaped.load(Ordering::Relaxed)) {
            // SAFETY: killpg(3) takes no pointers. nix has no names for real-time signals.
            unsafe { nix::libc::killpg(pid.as_raw(), signal) };
        }
    }

    fn kill(&self, descendants: Vec<Pid>) {
        let members: Vec<Pid> = descendants.into_iter().filter(|&pid| self.contains(pid)).collect();
        self.signal(SIGKILL);
        for pid in members {
            // The process may have exited meanwhile.
            let _ = kill(pid, Signal::SIGKILL);
        }
    }

    fn contains(&self, pid: Pid) -> bool {
        let entry = format!("{STEP_VARIABLE}={}", self.marker);
        let is_marked = |environ: Vec<u8>| environ.split(|&byte| byte == 0).any(|it| it == entry.as_bytes());
        getsid(Some(pid)).is_ok_and(|session| self.ranks.contains_key(&session))
            || std::fs::read(format!("/proc/{pid}/environ")).is_ok_and(is_marked)
    }
}

#[cfg(test)]
mod tests {
    use super::Sender::{Client, Worker};
    use super::*;

    #[test]
    fn only_a_prompt_copy_from_the_other_sender_is_suppressed() {
        let (mut filter, start) = (SignalFilter::default(), Instant::now());
        let suppressed = [(Worker, 0), (Worker, 0), (Client, 0), (Client, 0), (Worker, 2)]
            .map(|(sender, secs)| filter.suppress(SIGTERM, sender, start + Duration::from_secs(secs)));
        assert_eq!(suppressed, [false, false, true, false, false]);
    }
}
