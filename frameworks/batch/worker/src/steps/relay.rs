//! The client's side of a running step: input and signals go to all nodes, and output and exits come back.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use mesos_batch_api::{Exit, State};
use nix::libc::{SIGKILL, SIGTERM};
use tokio::sync::{Notify, broadcast, mpsc};

use super::client::{Link, broken};
use super::connection::{Reader, Writer};
use super::messages::{FromNode, StepResult, ToNode};
use super::mpi::{Exchange, Failure, FromExchange, ToExchange};
use super::{ClientError, Stream, WindowSize};

/// How long to wait for the nodes of a terminated job, one of which may be lost. Exceeds the workers' grace period.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(45);

/// Connects a running step to its caller.
pub struct Relay {
    /// Chunks of stdin, for all ranks that read from the client. Closing the channel ends their input.
    pub input: mpsc::Receiver<Vec<u8>>,
    /// Delivered even while input or output is blocked.
    pub controls: broadcast::Sender<Control>,
    /// A full channel blocks the ranks' output. If it is closed, the ranks are killed.
    pub events: mpsc::Sender<StepEvent>,
}

/// A command for all ranks of a step.
#[derive(Clone, Copy, Debug)]
pub enum Control {
    /// Sends the signal with this number.
    Signal(i32),
    /// Sends SIGTERM, because the step has reached its own time limit.
    TimeLimit,
    /// Resizes the terminal.
    Resize(WindowSize),
}

/// News from the nodes of a step.
#[derive(Debug, PartialEq)]
pub enum StepEvent {
    /// A rank has written this.
    Output(Stream, Bytes),
    /// This rank has exited. Some of its output may follow.
    Exited(u32, Exit),
    /// The job is being terminated, with this notice, which may be empty. Sent at most once.
    Terminating(String),
}

/// What the connections of a step share.
struct Session {
    controls: broadcast::Sender<Control>,
    events: mpsc::Sender<StepEvent>,
    has_killed: Cell<bool>,
    is_terminating: Cell<bool>,
    terminating: Notify,
    result: RefCell<StepResult>,
    exchange: RefCell<Exchange>,
    /// For each node.
    mpi_outboxes: Vec<mpsc::UnboundedSender<(FromExchange, Bytes)>>,
    /// The exit status of an MPI program whose ranks are being killed.
    abort_code: Cell<Option<i32>>,
}

impl Relay {
    /// `links` resolves once all nodes have started their ranks. Controls that are sent before that are delivered then.
    /// `preemption_grace` is the time that the job may take to stop beyond the usual.
    pub(super) async fn run(
        self,
        n_nodes: usize,
        preemption_grace: Duration,
        links: impl Future<Output = Result<Vec<Link>, ClientError>>,
    ) -> Result<StepResult, ClientError> {
        let Relay { input, controls, events } = self;
        let subscriptions: Vec<_> = (0..n_nodes).map(|_| controls.subscribe()).collect();
        let links = tokio::select! {
            links = links => links?,
            () = killed(controls.subscribe()) => return Ok(StepResult::killed()),
        };
        let (mpi_outboxes, mpi_messages): (Vec<_>, Vec<_>) =
            (0..n_nodes).map(|_| mpsc::unbounded_channel()).unzip();
        let session = Session {
            controls,
            events,
            has_killed: Cell::new(false),
            is_terminating: Cell::new(false),
            terminating: Notify::new(),
            result: RefCell::default(),
            exchange: RefCell::default(),
            mpi_outboxes,
            abort_code: Cell::new(None),
        };
        let (mut inputs, mut nodes) = (Vec::new(), Vec::new());
        for (node, ((link, controls), mpi)) in
            links.into_iter().zip(subscriptions).zip(mpi_messages).enumerate()
        {
            let (input, chunks) = mpsc::channel(1);
            inputs.push(input);
            nodes.push(session.relay(node, link, Outgoing { chunks, controls, mpi }));
        }
        let overdue = async {
            session.terminating.notified().await;
            tokio::time::sleep(TERMINATION_TIMEOUT + preemption_grace).await;
        };
        tokio::select! {
            done = try_join_all(nodes) => done.map(|_| session.take_result()),
            never = broadcast_input(input, inputs) => match never {},
            () = overdue => Err(ClientError::Ended),
        }
    }
}

async fn killed(mut controls: broadcast::Receiver<Control>) {
    while !matches!(controls.recv().await, Ok(Control::Signal(SIGKILL))) {}
}

async fn broadcast_input(mut input: mpsc::Receiver<Vec<u8>>, nodes: Vec<mpsc::Sender<Bytes>>) -> ! {
    while let Some(chunk) = input.recv().await.map(Bytes::from) {
        for node in &nodes {
            // The ranks of a node may all have exited.
            let _ = node.send(chunk.clone()).await;
        }
    }
    drop(nodes);
    pending().await
}

/// What is to be sent to one node.
struct Outgoing {
    chunks: mpsc::Receiver<Bytes>,
    controls: broadcast::Receiver<Control>,
    mpi: mpsc::UnboundedReceiver<(FromExchange, Bytes)>,
}

impl Session {
    async fn relay(&self, node: usize, link: Link, outgoing: Outgoing) -> Result<(), ClientError> {
        let input_taken = Notify::new();
        tokio::select! {
            done = self.read(node, link.connection.reader, &link.endpoint, &input_taken) => done,
            never = self.write(link.connection.writer, outgoing, &input_taken) => match never {},
        }
    }

    /// Leaves it to the reader to report a broken connection, after the output that has arrived.
    async fn write(&self, mut writer: Writer, mut outgoing: Outgoing, input_taken: &Notify) -> ! {
        let mut may_send_input = true;
        loop {
            let (message, data) = tokio::select! {
                control = outgoing.controls.recv() => match control {
                    Ok(Control::Signal(signal)) => (ToNode::Signal(signal), Bytes::new()),
                    Ok(Control::TimeLimit) => {
                        self.result.borrow_mut().state = Some(State::Timeout);
                        (ToNode::Signal(SIGTERM), Bytes::new())
                    }
                    Ok(Control::Resize(size)) => (ToNode::Resize(size), Bytes::new()),
                    Err(_lagged) => continue,
                },
                Some((message, data)) = outgoing.mpi.recv() => (ToNode::Mpi(message), data),
                () = input_taken.notified() => {
                    may_send_input = true;
                    continue;
                }
                chunk = outgoing.chunks.recv(), if may_send_input => {
                    may_send_input = false;
                    (ToNode::Input, chunk.unwrap_or_default())
                }
            };
            if writer.send_with_data(&message, &data).await.is_err() {
                pending::<()>().await;
            }
        }
    }

    async fn read(
        &self,
        node: usize,
        mut reader: Reader,
        endpoint: &str,
        input_taken: &Notify,
    ) -> Result<(), ClientError> {
        loop {
            let (message, data) = reader.receive_with_data().await.map_err(broken(endpoint))?;
            match message {
                FromNode::Output(stream) => self.emit(StepEvent::Output(stream, data)).await,
                FromNode::OutputLost(reason) => return Err(ClientError::OutputLost(reason)),
                FromNode::InputTaken => input_taken.notify_one(),
                FromNode::Mpi(message) => self.exchange(node, message, data).await,
                FromNode::OutOfMemory => self.result.borrow_mut().state = Some(State::OutOfMemory),
                // The failure that the rank was killed for says more.
                FromNode::Exited { exit: Exit { signal: SIGKILL, .. }, .. }
                    if self.abort_code.get().is_some() => {}
                FromNode::Exited { rank, exit } => {
                    self.record(&exit);
                    self.emit(StepEvent::Exited(rank, exit)).await;
                }
                FromNode::Terminating(notice) => {
                    if !self.is_terminating.replace(true) {
                        self.terminating.notify_one();
                        self.emit(StepEvent::Terminating(notice)).await;
                    }
                }
                FromNode::Done(usage) => {
                    self.result.borrow_mut().usage.add_node(&usage);
                    self.exchange.borrow_mut().finished(node);
                    return Ok(());
                }
            }
        }
    }

    async fn exchange(&self, from: usize, message: ToExchange, data: Bytes) {
        let deliveries = self.exchange.borrow_mut().receive(from, message, data);
        for (node, message, data) in deliveries {
            if let Some(outbox) = self.mpi_outboxes.get(node) {
                // The node's ranks may all have exited.
                let _ = outbox.send((message, data));
            }
        }
        let Some(Failure { message, code }) = self.exchange.borrow_mut().take_failure() else { return };
        // The ranks of a terminated job keep their grace period.
        if self.is_terminating.get() || self.abort_code.get().is_some() {
            return;
        }
        self.abort_code.set(Some(code));
        // Fails only if all nodes are done.
        let _ = self.controls.send(Control::Signal(SIGKILL));
        self.emit(StepEvent::Output(Stream::Stderr, format!("srun: error: {message}\n").into())).await;
    }

    fn take_result(&self) -> StepResult {
        let mut result = self.result.take();
        if result.exit.status() == 0
            && let Some(code) = self.abort_code.get()
        {
            // An exit status has eight bits, and an abort is no success.
            result.exit.code = (code & 0xff).max(1);
        }
        result
    }

    fn record(&self, exit: &Exit) {
        let worst = &mut self.result.borrow_mut().exit;
        if exit.status() > worst.status() {
            *worst = exit.clone();
        }
    }

    async fn emit(&self, event: StepEvent) {
        if self.events.send(event).await.is_err() && !self.has_killed.replace(true) {
            // Fails only if all nodes are done.
            let _ = self.controls.send(Control::Signal(SIGKILL));
        }
    }
}
