//! A chat server that keeps its history in PostgreSQL. One actor is the room, and one serves each client.
//!
//! ```text
//! $ cargo run -- 'host=localhost user=postgres' 127.0.0.1:7000 &
//! $ nc 127.0.0.1 7000
//! ```
//!
//! A client's first line is its name. The clients stay connected while the database restarts.

use std::io;
use std::time::Duration;

use libprocess::{Addr, Context, HandlerResult, Id, Mailbox, Message, Node, Process, RestartPolicy};
use tokio::io::AsyncWriteExt;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio_postgres::{Client, NoTls};
use tokio_util::codec::{FramedRead, LinesCodec};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_LINE_BYTES: usize = 4096;
/// The group of all sessions that have a name.
const LISTENERS: &str = "listeners";

/// Stores a line, and sends it to everyone.
#[derive(Message)]
#[message(local, reply = ())]
struct Say(String);

/// Asks for the last lines, oldest first.
#[derive(Message)]
#[message(local, reply = Vec<String>)]
struct History;

#[derive(Clone, Message)]
#[message(local)]
struct Said(String);

struct Room {
    database: Client,
}

impl Room {
    async fn connect(address: &str) -> HandlerResult<Room> {
        let (database, connection) = tokio_postgres::connect(address, NoTls).await?;
        tokio::spawn(connection);
        database
            .batch_execute("CREATE TABLE IF NOT EXISTS lines (id BIGSERIAL PRIMARY KEY, line TEXT)")
            .await?;
        Ok(Room { database })
    }

    /// Has the supervisor connect again.
    fn fail_if_disconnected(&self, ctx: &mut Context<Self>) {
        if self.database.is_closed() {
            ctx.fail("the database has closed the connection");
        }
    }
}

#[libprocess::handlers]
impl Process for Room {
    #[handler]
    async fn say(&mut self, Say(line): Say, ctx: &mut Context<Self>) -> HandlerResult {
        self.fail_if_disconnected(ctx);
        self.database.execute("INSERT INTO lines (line) VALUES ($1)", &[&line]).await?;
        ctx.publish(LISTENERS, Said(line));
        Ok(())
    }

    #[handler]
    async fn history(&mut self, History: History, ctx: &mut Context<Self>) -> HandlerResult<Vec<String>> {
        self.fail_if_disconnected(ctx);
        let rows = self.database.query("SELECT line FROM lines ORDER BY id DESC LIMIT 20", &[]).await?;
        Ok(rows.iter().rev().map(|row| row.get(0)).collect())
    }
}

struct Session {
    room: Addr<Room>,
    name: Option<String>,
    reader: Option<OwnedReadHalf>,
    writer: OwnedWriteHalf,
}

#[libprocess::handlers]
impl Process for Session {
    /// A client that does not read misses lines, and delays nobody.
    const MAILBOX: Mailbox = Mailbox::DropOldest(1000);

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let Some(reader) = self.reader.take() else { return };
        let lines = FramedRead::new(reader, LinesCodec::new_with_max_length(MAX_LINE_BYTES));
        let closed = ctx.follow(lines, |_, line, ctx| match line {
            Ok(line) => ctx.run_async(async move |session, ctx| session.read(line, ctx).await),
            Err(_) => ctx.terminate_self(),
        });
        ctx.then(closed, |_, _, ctx| ctx.terminate_self());
    }

    #[handler]
    async fn said(&mut self, Said(line): Said) -> HandlerResult {
        Ok(self.write(&line).await?)
    }

    async fn on_stop(&mut self, _: &mut Context<Self>) -> HandlerResult {
        // The client may be gone.
        _ = self.write("* goodbye").await;
        Ok(())
    }
}

impl Session {
    fn new(socket: TcpStream, room: Addr<Room>) -> Session {
        let (reader, writer) = socket.into_split();
        Session { room, name: None, reader: Some(reader), writer }
    }

    async fn read(&mut self, line: String, ctx: &mut Context<Self>) -> HandlerResult {
        let Some(name) = &self.name else { return self.join(line, ctx).await };
        if let Err(error) = ctx.ask(&self.room, Say(format!("{name}: {line}")), TIMEOUT).await {
            self.write(&format!("* that may not have been sent: {error}")).await?;
        }
        Ok(())
    }

    async fn join(&mut self, name: String, ctx: &mut Context<Self>) -> HandlerResult {
        ctx.join(LISTENERS);
        for line in ctx.ask(&self.room, History, TIMEOUT).await? {
            self.write(&line).await?;
        }
        self.write(&format!("* welcome, {name}")).await?;
        self.name = Some(name);
        Ok(())
    }

    async fn write(&mut self, line: &str) -> io::Result<()> {
        self.writer.write_all(format!("{line}\n").as_bytes()).await
    }
}

async fn accept(listener: TcpListener, node: &Node, room: Addr<Room>) -> HandlerResult {
    loop {
        let (socket, _) = listener.accept().await?;
        node.spawn(Id::prefix("session"), Session::new(socket, room.clone()))?;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> HandlerResult {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [database, listen] =
        <[String; 2]>::try_from(arguments).map_err(|_| "usage: chat DATABASE IP:PORT")?;

    let node = Node::local()?;
    let policy = RestartPolicy { max_restarts: usize::MAX, ..RestartPolicy::default() };
    let room = node.supervise_async("room", policy, async move || Room::connect(&database).await).await?;

    let listener = TcpListener::bind(listen).await?;
    let stopped = node.shutdown_on_signal(TIMEOUT);
    println!("listening on {}", listener.local_addr()?);
    tokio::select! {
        stopped = stopped => Ok(stopped?),
        failed = accept(listener, &node, room.addr()) => failed,
    }
}
