//! `/files/tree`: streams a directory with its small files. See [`mesos_api::file_tree`].

use libprocess::Context;
use libprocess::http::{Answer, BodyWriter, Request, Response};
use mesos_api::file_tree::{CONTENT_BYTES_MAX, Content, Entry};
use mesos_api::v1::FileInfo;

use super::{
    BUFFERED_MAX, CHUNK_SIZE, Files, PAUSE, Readable, browse, format_mode, locate, path_of, read_real,
};

/// The part of a directory that has not been sent.
struct Walk {
    files: Readable,
    /// The virtual path of the directory, with a final slash.
    prefix: String,
    /// The next entry is the last.
    pending: Vec<FileInfo>,
}

impl Walk {
    /// Returns no bytes at the end. Performs blocking I/O.
    fn next_piece(&mut self) -> serde_json::Result<Vec<u8>> {
        let mut piece = Vec::new();
        while (piece.len() as u64) < CHUNK_SIZE
            && let Some(info) = self.pending.pop()
        {
            let mode = format_mode(info.mode());
            let bytes = mode.starts_with('-').then(|| self.read_whole(&info)).flatten();
            let entries = mode.starts_with('d').then(|| browse(&self.files, &info.path).ok()).flatten();
            let content = match (&bytes, &entries) {
                (Some(bytes), _) => Content::Bytes(bytes.len() as u64),
                (_, Some(_)) => Content::Entries,
                (None, None) => Content::Omitted,
            };
            let path = info.path.strip_prefix(&self.prefix).unwrap_or_default().to_owned();
            serde_json::to_writer(&mut piece, &Entry { path, mode, content })?;
            piece.push(b'\n');
            piece.extend(bytes.unwrap_or_default());
            self.pending.extend(entries.unwrap_or_default().into_iter().rev());
        }
        Ok(piece)
    }

    fn read_whole(&self, info: &FileInfo) -> Option<Vec<u8>> {
        if info.size() > CONTENT_BYTES_MAX {
            return None;
        }
        let (size, bytes) = read_real(&locate(&self.files, &info.path).ok()?, 0, CONTENT_BYTES_MAX).ok()?;
        (bytes.len() as u64 >= size).then_some(bytes)
    }
}

impl Files {
    pub(super) fn tree(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let path = match path_of(&request) {
            Ok(path) => path,
            Err(refused) => return refused.into(),
        };
        let files = self.readable(&request);
        let listed = ctx.try_blocking(move || {
            let prefix = format!("{}/", path.trim_end_matches('/'));
            browse(&files, &path).map(|entries| Walk {
                files,
                prefix,
                pending: entries.into_iter().rev().collect(),
            })
        });
        let answer = ctx.map(listed, |_, listed, ctx| match listed {
            Err(error) => error.response(),
            Ok(walk) => {
                let (response, body) = Response::stream("application/octet-stream");
                send(walk, body, ctx);
                response
            }
        });
        answer.into()
    }
}

/// Sends the rest, with backpressure from the client.
fn send(mut walk: Walk, body: BodyWriter, ctx: &mut Context<Files>) {
    if body.n_waiting() > BUFFERED_MAX {
        ctx.delay(PAUSE, move |_, ctx| send(walk, body, ctx));
        return;
    }
    let piece = ctx.try_blocking(move || {
        let piece = walk.next_piece();
        (walk, body, piece)
    });
    ctx.then(piece, move |_, piece, ctx| {
        let Ok((walk, body, piece)) = piece else { return };
        match piece {
            Ok(piece) if piece.is_empty() => body.finish(),
            Ok(piece) => {
                if body.write(piece).is_ok() {
                    send(walk, body, ctx);
                }
            }
            Err(_) => body.abort(),
        }
    });
}
