//! `/files`: sandboxes and logs, as clients may read them.
//!
//! Clients name a *virtual* path. [`Places`] says which directory it is in, and nothing outside of that is ever read, even through
//! a link.

mod open;

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::v1::{FileInfo, TimeInfo};
use libprocess::http::{
    Answer, BodyWriter, Method, Principal, Realm, Request, Response, RouteOptions, StatusCode,
};
use libprocess::{Context, Future, Process, quoted};

use self::open::open;
use crate::json::{Array, Object};

/// The most that one request reads: 16 pages, as in Mesos.
pub const READ_MAX: u64 = 64 << 10;
/// The pieces of a download, and how much may wait for a slow client.
const PIECE: u64 = 1 << 20;
const WAITING_MAX: usize = 4 << 20;
const PAUSE: Duration = Duration::from_millis(10);

/// A file or directory, and the one that it must not leave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// The directory that may be read.
    pub root: PathBuf,
    /// A path in it.
    pub path: PathBuf,
}

/// Finds the place of a virtual path; `None` if there is none.
pub type Places = Arc<dyn Fn(&str) -> Option<Place> + Send + Sync>;

/// Whether a client may read what is in a place.
pub type MayRead = Arc<dyn Fn(Option<&Principal>, &Place) -> bool + Send + Sync>;

/// Places with this file only, if there is one.
pub fn one(name: &'static str, file: Option<PathBuf>) -> Places {
    Arc::new(move |path| {
        let path = (path == name).then(|| file.clone()).flatten()?;
        Some(Place { root: path.parent()?.to_owned(), path })
    })
}

/// Why a file is not read.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// There is no such file.
    #[error("There is no file `{0}`")]
    NotFound(String),
    /// A link leads out of the directory that may be read.
    #[error("`{0}` leads out of the directory that may be read")]
    Outside(String),
    /// The client may not read it.
    #[error("403 Forbidden")]
    Forbidden,
    /// Only files can be read.
    #[error("`{0}` is a directory")]
    Directory(String),
    /// The system refuses.
    #[error("Cannot read `{0}`: {1}")]
    Failed(String, io::Error),
}

impl FileError {
    /// The status of the response.
    pub fn status(&self) -> StatusCode {
        match self {
            FileError::NotFound(_) => StatusCode::NOT_FOUND,
            FileError::Forbidden => StatusCode::FORBIDDEN,
            FileError::Outside(_) | FileError::Directory(_) => StatusCode::BAD_REQUEST,
            FileError::Failed(..) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// Files that a client may read.
#[derive(Clone)]
pub struct Readable {
    /// All files.
    pub places: Places,
    /// Which of them are for this client.
    pub may_read: MayRead,
    /// The client.
    pub client: Option<Principal>,
}

/// The real path of a virtual one.
fn locate(files: &Readable, path: &str) -> Result<PathBuf, FileError> {
    let shown = || quoted(path).to_string();
    let place = (files.places)(path.trim_end_matches('/')).ok_or_else(|| FileError::NotFound(shown()))?;
    if !(files.may_read)(files.client.as_ref(), &place) {
        return Err(FileError::Forbidden);
    }
    let resolve = |path: &Path| match path.canonicalize() {
        Ok(path) => Ok(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(FileError::NotFound(shown())),
        Err(error) => Err(FileError::Failed(shown(), error)),
    };
    let (root, real) = (resolve(&place.root)?, resolve(&place.path)?);
    if real.starts_with(&root) { Ok(real) } else { Err(FileError::Outside(shown())) }
}

/// The entries of a directory, sorted by path; none for a file. Blocks.
///
/// # Errors
/// See [`FileError`].
pub fn browse(files: &Readable, path: &str) -> Result<Vec<FileInfo>, FileError> {
    let real = locate(files, path)?;
    let Ok(entries) = fs::read_dir(&real) else { return Ok(Vec::new()) };
    let mut names = Names::default();
    let mut infos = Vec::new();
    for entry in entries.flatten() {
        // Of a link, what it points to.
        let Ok(metadata) = fs::metadata(entry.path()).or_else(|_| entry.metadata()) else { continue };
        let name = entry.file_name().to_string_lossy().into_owned();
        infos.push(info(format!("{}/{name}", path.trim_end_matches('/')), &metadata, &mut names));
    }
    infos.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(infos)
}

/// The names of users and groups, which are looked up once each.
#[derive(Default)]
struct Names {
    users: BTreeMap<u32, String>,
    groups: BTreeMap<u32, String>,
}

fn info(path: String, metadata: &Metadata, names: &mut Names) -> FileInfo {
    use nix::unistd::{Gid, Group, Uid, User};
    let (uid, gid) = (metadata.uid(), metadata.gid());
    let user = names.users.entry(uid).or_insert_with(|| {
        User::from_uid(Uid::from_raw(uid)).ok().flatten().map_or(uid.to_string(), |user| user.name)
    });
    let group = names.groups.entry(gid).or_insert_with(|| {
        Group::from_gid(Gid::from_raw(gid)).ok().flatten().map_or(gid.to_string(), |group| group.name)
    });
    FileInfo {
        path,
        nlink: Some(metadata.nlink() as i32),
        size: Some(metadata.len()),
        mtime: Some(TimeInfo { nanoseconds: metadata.mtime() * 1_000_000_000 + metadata.mtime_nsec() }),
        mode: Some(metadata.permissions().mode()),
        uid: Some(user.clone()),
        gid: Some(group.clone()),
    }
}

/// `drwxr-x---`
fn shown_mode(mode: u32) -> String {
    let kind = match mode & 0o170_000 {
        0o040_000 => 'd',
        0o120_000 => 'l',
        0o140_000 => 's',
        0o010_000 => 'p',
        0o020_000 => 'c',
        0o060_000 => 'b',
        _ => '-',
    };
    let bits = (0..9).map(|n| if mode & (0o400 >> n) == 0 { '-' } else { ['r', 'w', 'x'][n % 3] });
    std::iter::once(kind).chain(bits).collect()
}

/// The size of a file, and at most [`READ_MAX`] bytes from `offset`. Blocks.
///
/// # Errors
/// See [`FileError`].
pub fn read(
    files: &Readable,
    path: &str,
    offset: u64,
    length: Option<u64>,
) -> Result<(u64, Vec<u8>), FileError> {
    let real = locate(files, path)?;
    read_real(&real, offset, length.unwrap_or(READ_MAX).min(READ_MAX)).map_err(|error| match error.kind() {
        io::ErrorKind::IsADirectory => FileError::Directory(quoted(path).to_string()),
        _ => FileError::Failed(quoted(path).to_string(), error),
    })
}

fn read_real(path: &Path, offset: u64, length: u64) -> io::Result<(u64, Vec<u8>)> {
    let (mut file, size) = open(path)?;
    if offset >= size {
        return Ok((size, Vec::new()));
    }
    file.seek(SeekFrom::Start(offset))?;
    let mut data = Vec::new();
    file.take(length).read_to_end(&mut data)?;
    Ok((size, data))
}

/// The process `files`, which answers `/files/browse`, `/files/read` and `/files/download`.
pub struct Files {
    /// Lists the virtual paths of all places. May block.
    names: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    places: Places,
    may_read: MayRead,
}

impl Files {
    /// For the files in these places. `names` lists their virtual paths, and may block.
    pub fn new(
        places: Places,
        may_read: MayRead,
        names: impl Fn() -> Vec<String> + Send + Sync + 'static,
    ) -> Files {
        Files { names: Arc::new(names), places, may_read }
    }

    fn debug(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let (files, names) = (self.readable(&request), self.names.clone());
        let answered: Future<Response> = ctx.blocking(move || {
            let mut out = Vec::new();
            let mut object = Object::new(&mut out);
            for name in names() {
                if let Ok(real) = locate(&files, &name) {
                    object.field(&name, &real.to_string_lossy());
                }
            }
            object.end();
            request.json(out)
        });
        answered.into()
    }

    fn readable(&self, request: &Request) -> Readable {
        let client = request.principal.clone();
        Readable { places: self.places.clone(), may_read: self.may_read.clone(), client }
    }

    /// Answers with what `f` finds, on another thread.
    fn answer(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
        f: impl FnOnce(&Readable, &Request, &str) -> Result<Response, FileError> + Send + 'static,
    ) -> Answer {
        let Some(path) = request.query.get("path").cloned() else {
            return Response::text(StatusCode::BAD_REQUEST, "Expecting 'path=value' in query.\n").into();
        };
        let files = self.readable(&request);
        let answered: Future<Response> = ctx.blocking(move || {
            f(&files, &request, &path)
                .unwrap_or_else(|error| Response::text(error.status(), format!("{error}.\n")))
        });
        answered.into()
    }

    fn browse(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.answer(request, ctx, |files, request, path| {
            let mut out = Vec::new();
            let mut list = Array::new(&mut out);
            for info in browse(files, path)? {
                let mut file = list.object();
                file.field("path", &info.path);
                file.serialize("nlink", &info.nlink());
                file.serialize("size", &info.size());
                file.serialize("mtime", &(info.mtime.map_or(0, |at| at.nanoseconds) / 1_000_000_000));
                file.field("mode", &shown_mode(info.mode()));
                file.field("uid", info.uid());
                file.field("gid", info.gid());
                file.end();
            }
            list.end();
            Ok(request.json(out))
        })
    }

    /// Without an offset, or with -1, tells only the size.
    fn read(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let number = |name: &str| match request.query.get(name).map(|text| text.parse::<i64>()) {
            None | Some(Ok(-1)) => Ok(None),
            Some(Ok(number @ 0..)) => Ok(Some(number as u64)),
            Some(_) => Err(Response::text(
                StatusCode::BAD_REQUEST,
                format!("Expecting '{name}' to be a number that is not negative.\n"),
            )),
        };
        let (offset, length) = match (number("offset"), number("length")) {
            (Ok(offset), Ok(length)) => (offset, length),
            (Err(refused), _) | (_, Err(refused)) => return refused.into(),
        };
        self.answer(request, ctx, move |files, request, path| {
            let (size, data) = read(files, path, offset.unwrap_or(0), offset.map_or(Some(0), |_| length))?;
            let mut out = Vec::new();
            let mut object = Object::new(&mut out);
            object.serialize("offset", &offset.unwrap_or(size));
            object.field("data", &String::from_utf8_lossy(&data));
            object.end();
            Ok(request.json(out))
        })
    }

    fn download(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let Some(path) = request.query.get("path").cloned() else {
            return Response::text(StatusCode::BAD_REQUEST, "Expecting 'path=value' in query.\n").into();
        };
        let files = self.readable(&request);
        let found = ctx.blocking(move || {
            let real = locate(&files, &path)?;
            if real.is_dir() { Err(FileError::Directory(quoted(&path).to_string())) } else { Ok(real) }
        });
        let (promise, answer) = libprocess::Promise::new();
        ctx.then(found, |_, found, ctx| {
            let Ok(found) = found else { return };
            promise.set(match found {
                Err(error) => Response::text(error.status(), format!("{error}.\n")),
                Ok(real) => {
                    let odd = |c: char| c.is_control() || matches!(c, '"' | '\\');
                    let name = real.file_name().unwrap_or_default().to_string_lossy().replace(odd, "");
                    let (response, body) = Response::stream(media(&real));
                    send(real, 0, body, ctx);
                    response.header("Content-Disposition", &format!("attachment; filename=\"{name}\""))
                }
            });
        });
        answer.into()
    }
}

/// The type of a file, by its extension. Never one that a browser would run.
fn media(path: &Path) -> &'static str {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("txt" | "log" | "out" | "err") => "text/plain",
        Some("json") => "application/json",
        Some("gz" | "tgz") => "application/gzip",
        Some("zip") => "application/zip",
        Some("png") => "image/png",
        Some("jpg" | "jpeg") => "image/jpeg",
        _ => "application/octet-stream",
    }
}

/// Sends a file in pieces, as fast as the client reads.
fn send(path: PathBuf, offset: u64, body: BodyWriter, ctx: &mut Context<Files>) {
    if body.n_waiting() > WAITING_MAX {
        ctx.delay(PAUSE, move |_, ctx| send(path, offset, body, ctx));
        return;
    }
    let piece = ctx.blocking(move || {
        let piece = read_real(&path, offset, PIECE);
        (path, body, piece)
    });
    ctx.then(piece, move |_, piece, ctx| {
        let Ok((path, body, piece)) = piece else { return };
        match piece {
            Ok((_, data)) if data.is_empty() => {}
            Ok((_, data)) => {
                let next = offset + data.len() as u64;
                if body.write(data).is_ok() {
                    send(path, next, body, ctx);
                }
            }
            // The client must not take a part for the whole file.
            Err(_) => body.break_off(),
        }
    });
}

impl Process for Files {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let read = |summary| RouteOptions::help(summary).only(Method::GET).realm(Realm::ReadOnly);
        ctx.route_with("/browse", read("The files in a directory."), Self::browse);
        ctx.route_with("/read", read("A part of a file."), Self::read);
        ctx.route_with("/download", read("A whole file."), Self::download);
        ctx.route_with("/debug", read("The virtual paths, each with its real one."), Self::debug);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mode_is_shown_as_by_ls() {
        assert_eq!([0o100_644, 0o040_750].map(shown_mode), ["-rw-r--r--", "drwxr-x---"]);
    }

    #[test]
    fn nothing_is_read_outside_of_the_root() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("sandbox");
        fs::create_dir(&root).unwrap();
        fs::write(directory.path().join("secret"), "x").unwrap();
        fs::write(root.join("stdout"), "hello").unwrap();
        std::os::unix::fs::symlink("../secret", root.join("link")).unwrap();
        let at = root.clone();
        let places: Places = Arc::new(move |path: &str| {
            Some(Place { root: at.clone(), path: at.join(path.trim_start_matches('/')) })
        });
        let files = Readable { places, may_read: Arc::new(|_, _| true), client: None };
        assert_eq!(read(&files, "/stdout", 1, Some(3)).unwrap(), (5, b"ell".to_vec()));
        assert_eq!(read(&files, "/stdout", u64::MAX, None).unwrap(), (5, Vec::new()));
        for outside in ["/link", "/../secret"] {
            assert!(matches!(read(&files, outside, 0, None), Err(FileError::Outside(_))), "{outside}");
        }
        assert!(matches!(read(&files, "/none", 0, None), Err(FileError::NotFound(_))));
        // Nobody writes to it.
        nix::unistd::mkfifo(&root.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert!(matches!(read(&files, "/pipe", 0, None), Err(FileError::Failed(..))));
        assert!(matches!(read(&files, "", 0, None), Err(FileError::Directory(_))));
        let paths: Vec<_> = browse(&files, "/").unwrap().into_iter().map(|info| info.path).collect();
        assert_eq!(paths, ["/link", "/pipe", "/stdout"]);
    }
}
