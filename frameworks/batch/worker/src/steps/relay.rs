//! The client's side of a running step: input and signals go to all nodes, and output and exits come back.

use std::cell::{Cell, RefCell};
use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use mesos_batch_api::Exit;
use nix::libc::SIGKILL;
use tokio::sync::{Notify, broadcast, mpsc};

use super::client::{Link, broken};
use super::connection::{Reader, Writer};
use super::messages::{FromNode, StepResult, ToNode};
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
}

impl Relay {
    /// `links` resolves once all nodes have started their ranks. Controls that are sent before that are delivered then.
    pub(super) async fn run(
        self,
        n_nodes: usize,
        links: impl Future<Output = Result<Vec<Link>, ClientError>>,
    ) -> Result<StepResult, ClientError> {
        let Relay { input, controls, events } = self;
        let subscriptions: Vec<_> = (0..n_nodes).map(|_| controls.subscribe()).collect();
        let links = tokio::select! {
            links = links => links?,
            () = killed(controls.subscribe()) => return Ok(StepResult::killed()),
        };
        let session = Session {
            controls,
            events,
            has_killed: Cell::new(false),
            is_terminating: Cell::new(false),
            terminating: Notify::new(),
            result: RefCell::default(),
        };
        let (inputs, nodes): (Vec<_>, Vec<_>) = (links.into_iter().zip(subscriptions))
            .map(|(link, controls)| {
                let (input, chunks) = mpsc::channel(1);
                (input, session.relay(link, chunks, controls))
            })
            .unzip();
        let overdue = async {
            session.terminating.notified().await;
            tokio::time::sleep(TERMINATION_TIMEOUT).await;
        };
        tokio::select! {
            done = try_join_all(nodes) => done.map(|_| session.result.take()),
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

/// Leaves it to the reader to report a broken connection, after the output that has arrived.
async fn write(
    mut writer: Writer,
    mut chunks: mpsc::Receiver<Bytes>,
    mut controls: broadcast::Receiver<Control>,
    input_taken: &Notify,
) -> ! {
    let mut may_send_input = true;
    loop {
        let (message, data) = tokio::select! {
            control = controls.recv() => match control {
                Ok(Control::Signal(signal)) => (ToNode::Signal(signal), Bytes::new()),
                Ok(Control::Resize(size)) => (ToNode::Resize(size), Bytes::new()),
                Err(_lagged) => continue,
            },
            () = input_taken.notified() => {
                may_send_input = true;
                continue;
            }
            chunk = chunks.recv(), if may_send_input => {
                may_send_input = false;
                (ToNode::Input, chunk.unwrap_or_default())
            }
        };
        if writer.send_with_data(&message, &data).await.is_err() {
            pending::<()>().await;
        }
    }
}

impl Session {
    async fn relay(
        &self,
        link: Link,
        chunks: mpsc::Receiver<Bytes>,
        controls: broadcast::Receiver<Control>,
    ) -> Result<(), ClientError> {
        let input_taken = Notify::new();
        tokio::select! {
            done = self.read(link.connection.reader, &link.endpoint, &input_taken) => done,
            never = write(link.connection.writer, chunks, controls, &input_taken) => match never {},
        }
    }

    async fn read(
        &self,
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
                    let total = &mut self.result.borrow_mut().usage;
                    total.cpu_ms = total.cpu_ms.saturating_add(usage.cpu_ms);
                    total.peak_memory_kib = total.peak_memory_kib.max(usage.peak_memory_kib);
                    return Ok(());
                }
            }
        }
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
