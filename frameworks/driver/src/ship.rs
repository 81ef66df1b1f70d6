//! Ships the running program to agents: serves it over HTTP, under a URI that names its SHA-256 digest, and in chunks
//! through the master. See [`mesos_api::shipping`].

use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use libprocess::http::{Method, Response, RouteOptions};
use libprocess::{Context, Node, Process, SpawnError};
use mesos_api::internal::{ProgramChunkMessage, ReadProgramMessage};
use mesos_api::shipping::{self, CHUNK_MAX};
use mesos_api::v1::command_info::Uri;

use crate::command::{ExecutorCommand, SHIPPED_DIRECTORY};
use crate::{BindError, Masters, bind_node_with};

/// The running executable, while a command ships it. Every driver in this process serves it.
static PROGRAM: Mutex<Weak<Program>> = Mutex::new(Weak::new());

/// An error from [`ExecutorCommand::ship`].
#[derive(Debug, thiserror::Error)]
pub enum ShipError {
    /// `/proc/self/exe` is not readable.
    #[error("could not read this program's executable to ship it")]
    Read(#[from] io::Error),
    /// See [`BindError`].
    #[error(transparent)]
    Bind(#[from] BindError),
    /// See [`SpawnError`].
    #[error(transparent)]
    Spawn(#[from] SpawnError),
}

impl ExecutorCommand {
    /// Returns a command that runs the current executable with `argument`, on agents that do not have it.
    ///
    /// The executable is kept in memory, and served on a free port of the interface that routes to `masters`, until the last
    /// clone of the command is dropped. An agent downloads it once, verifies its digest, and keeps it in the fetcher's cache,
    /// where later runs of the same build find it. The download is not encrypted, and anyone who knows the digest can make it.
    /// If the leading master is on another machine, it relays the download, so this machine needs no incoming connections.
    /// Shared libraries are not shipped. This function blocks.
    ///
    /// # Errors
    ///
    /// Fails if the executable is unreadable, no master resolves or is routable, or no port can be bound.
    pub fn ship(argument: &str, masters: &Masters) -> Result<ExecutorCommand, ShipError> {
        let program = Program::load()?;
        let server = Server(bind_node_with(masters, Node::builder())?);
        let value = shipping::uri(&server.0.address().to_string(), &program.digest);
        server.0.spawn("program", ProgramRoute(program))?;

        let name = std::env::current_exe()?.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let path = format!("{SHIPPED_DIRECTORY}/{name}");
        let mut info = ExecutorCommand::installed(&format!("./{path}"), argument).info;
        let (executable, cache) = (Some(true), Some(true));
        info.uris.push(Uri { value, executable, cache, extract: None, output_file: Some(path) });
        Ok(ExecutorCommand { info, _server: Some(Arc::new(server)) })
    }
}

/// A node without TLS, because fetchers do not trust a cluster's CA.
struct Server(Node);

impl Drop for Server {
    fn drop(&mut self) {
        self.0.shutdown().on_complete(drop);
    }
}

struct Program {
    digest: String,
    content: Bytes,
}

impl Program {
    fn load() -> io::Result<Arc<Program>> {
        let mut shared = PROGRAM.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(program) = shared.upgrade() {
            return Ok(program);
        }
        // This is the running executable even if a rebuild has replaced its file. See proc_pid_exe(5).
        let content = Bytes::from(std::fs::read("/proc/self/exe")?);
        let digest = ring::digest::digest(&ring::digest::SHA256, &content);
        let digest = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let program = Arc::new(Program { digest, content });
        *shared = Arc::downgrade(&program);
        Ok(program)
    }
}

/// Answers a read that the master has relayed. As over HTTP, the digest is the credential.
pub(crate) fn read_chunk(read: &ReadProgramMessage) -> ProgramChunkMessage {
    let program = PROGRAM.lock().unwrap_or_else(PoisonError::into_inner).upgrade();
    let data = program.filter(|program| program.digest == read.digest).and_then(|program| {
        let rest = program.content.get(usize::try_from(read.offset).ok()?..)?;
        Some(rest[..rest.len().min(CHUNK_MAX)].to_vec())
    });
    ProgramChunkMessage { not_found: data.is_none().then_some(true), data }
}

struct ProgramRoute(Arc<Program>);

impl Process for ProgramRoute {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        // The digest is not part of the route, because `/help` lists routes.
        let options = RouteOptions { catch_all: true, ..RouteOptions::default() }.only(Method::GET);
        ctx.route_with("/", options, |ProgramRoute(program), request, _| match &request.rest[..] {
            [digest] if *digest == program.digest => Response::ok().body(program.content.clone()),
            _ => Response::new(libprocess::http::StatusCode::NOT_FOUND),
        });
    }
}
