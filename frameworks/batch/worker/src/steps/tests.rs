//! Steps with real processes, on two servers in this process.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::sync::Arc;

use mesos_batch_api::protocol::{Attempt, ClientKeys, Launch};
use mesos_batch_api::{Exit, NodeShare, State, Usage};
use nix::libc::{SIGKILL, SIGTERM};
use nix::unistd::Pid;
use tokio::sync::{broadcast, mpsc};

use super::*;

struct TestHost(mpsc::UnboundedSender<Event>);

impl Host for TestHost {
    fn spawn(&self, command: &mut Command, on_exit: Box<dyn FnOnce(Exit, Usage) + Send>) -> io::Result<Pid> {
        let mut child = command.spawn()?;
        let pid = Pid::from_raw(child.id() as i32);
        std::thread::spawn(move || {
            let status = child.wait().unwrap();
            on_exit(
                Exit { code: status.code().unwrap_or(0), signal: status.signal().unwrap_or(0) },
                Usage::default(),
            );
        });
        Ok(pid)
    }

    fn descendants(&self) -> Vec<Pid> {
        Vec::new()
    }

    fn notify(&self, _: u64, event: Event) {
        let _ = self.0.send(event);
    }
}

struct Gang {
    servers: [Server; 2],
    client: Client,
    events: mpsc::UnboundedReceiver<Event>,
    _sandboxes: [tempfile::TempDir; 2],
}

/// The caller's ends of a [`Relay`].
struct Caller {
    input: mpsc::Sender<Vec<u8>>,
    controls: broadcast::Sender<Control>,
    events: mpsc::Receiver<StepEvent>,
}

impl Gang {
    async fn start() -> Gang {
        let sandboxes = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let nodes =
            ["a", "b"].map(|host| NodeShare { host: host.into(), tasks: 1, cpus: 1.0, ..Default::default() });
        let (sender, events) = mpsc::unbounded_channel();
        let servers = [0, 1].map(|node_index| {
            let launch = Launch { nodes: nodes.to_vec(), node_index, ..Default::default() };
            let host = Arc::new(TestHost(sender.clone()));
            Server::start(
                &launch,
                PrivateKey::generate().unwrap(),
                [127, 0, 0, 1].into(),
                sandboxes[node_index].path(),
                vec![],
                vec![],
                host,
            )
            .unwrap()
        });
        for server in &servers {
            server.begin(
                &Attempt { sequence: 1, ..Default::default() },
                &servers.each_ref().map(Server::endpoint),
            );
        }
        let client = Contact::read(sandboxes[1].path()).unwrap().client().await.unwrap();
        Gang { servers, client, events, _sandboxes: sandboxes }
    }

    /// Runs `script` once on each node, with the rank in `$0`.
    async fn run<T>(&self, script: &str, spec: RankSpec, caller: impl AsyncFnOnce(Caller) -> T) -> (Exit, T) {
        let launches = [0, 1].map(|rank: u32| NodeLaunch {
            argv: ["sh", "-c", script, &rank.to_string()].map(Into::into).into(),
            ranks: vec![RankSpec { rank, ..spec.clone() }],
            is_line_buffered: true,
            ..Default::default()
        });
        let (input, events, controls) = (mpsc::channel(1), mpsc::channel(1), broadcast::Sender::new(8));
        let relay = Relay { input: input.1, controls: controls.clone(), events: events.0 };
        let step = self.client.create(StepRequest::default(), || ()).await.unwrap();
        let caller = caller(Caller { input: input.0, controls, events: events.1 });
        let (exit, value) = tokio::join!(step.run(launches.into(), relay), caller);
        (exit.unwrap(), value)
    }
}

async fn output(mut events: mpsc::Receiver<StepEvent>) -> String {
    let mut all = Vec::new();
    while let Some(event) = events.recv().await {
        if let StepEvent::Output(_, data) = event {
            all.extend_from_slice(&data);
        }
    }
    String::from_utf8(all).unwrap()
}

#[tokio::test]
async fn all_input_reaches_every_rank_and_comes_back() {
    let gang = Gang::start().await;
    let echo = async |Caller { input, events, .. }| {
        let feed = async move {
            for _ in 0..300 {
                input.send(b"123456789\n".repeat(100)).await.unwrap();
            }
        };
        tokio::join!(feed, output(events)).1
    };
    let (exit, text) = gang.run("cat", RankSpec::default(), echo).await;
    assert!(exit == Exit::default() && text == "123456789\n".repeat(60_000));
    assert_eq!(gang.servers[0].end()[0].state, State::Completed);
}

#[tokio::test]
async fn a_signal_overtakes_input_that_no_rank_reads() {
    let flood = async |Caller { input, controls, events }| {
        let timeout = std::time::Duration::from_millis(200);
        while input.send_timeout(vec![0; 4096], timeout).await.is_ok() {}
        controls.send(Control::Signal(SIGTERM)).unwrap();
        output(events).await
    };
    assert_eq!(Gang::start().await.run("sleep 100", RankSpec::default(), flood).await.0.signal, SIGTERM);
}

#[tokio::test]
async fn the_highest_exit_wins() {
    let (gang, script) = (Gang::start().await, "exit $((3 - $0))");
    assert_eq!(gang.run(script, RankSpec::default(), async |it| output(it.events).await).await.0.code, 3);
}

#[tokio::test]
async fn ranks_are_killed_when_their_output_is_closed() {
    assert_eq!(Gang::start().await.run("yes", RankSpec::default(), async |_| ()).await.0.signal, SIGKILL);
}

#[tokio::test]
async fn a_rank_can_have_a_controlling_terminal() {
    let (gang, spec) = (Gang::start().await, RankSpec { terminal: Some((91, 17)), ..Default::default() });
    let (_, text) = gang.run("stty size < /dev/tty", spec, async |it| output(it.events).await).await;
    assert_eq!(text.matches("17 91").count(), 2, "{text}");
}

#[tokio::test]
async fn a_client_that_disconnects_frees_its_step_and_its_job() {
    let mut gang = Gang::start().await;
    drop(gang.client.hold().await.unwrap());
    assert_eq!(gang.events.recv().await, Some(Event::Abandoned));
    let first = std::cell::Cell::new(gang.client.create(StepRequest::default(), || ()).await.ok());
    let second = gang.client.create(StepRequest::default(), || drop(first.take())).await.unwrap();
    assert_eq!((second.grant.id, gang.servers[0].rows()[0].state), (1, State::Cancelled));
}

#[tokio::test]
async fn a_client_is_served_only_while_the_queue_lists_its_key() {
    let (gang, key) = (Gang::start().await, PrivateKey::generate().unwrap());
    let listed = |version, keys| gang.servers[0].set_clients(ClientKeys { version, keys });
    let client = Client::new(gang.client.allocation().clone(), key.clone());
    let mut step = std::pin::pin!(client.create(StepRequest::default(), || ()));
    assert!(tokio::time::timeout(std::time::Duration::from_millis(300), &mut step).await.is_err());
    listed(1, vec![key.public().clone()]);
    let _step = step.await.unwrap();
    assert_eq!(gang.servers[0].take_used_keys().keys, [key.public().clone()]);
    listed(2, Vec::new());
    // A duplicate of the earlier message.
    listed(1, vec![key.public().clone()]);
    // This gets the CPUs of the revoked client's step.
    gang.client.create(StepRequest::default(), || ()).await.unwrap();
    assert!(gang.servers[0].rows()[0].state.is_terminal());
}

#[tokio::test]
async fn an_earlier_attempt_is_refused() {
    let gang = Gang::start().await;
    gang.servers[0].end();
    gang.servers[0]
        .begin(&Attempt { sequence: 2, ..Default::default() }, &gang.client.allocation().endpoints);
    assert!(matches!(gang.client.create(StepRequest::default(), || ()).await, Err(ClientError::Ended)));
}
