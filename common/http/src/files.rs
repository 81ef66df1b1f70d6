//! The `/files` endpoints, which give clients read access to sandboxes and logs.
//!
//! Clients request a *virtual* path. A [`PathResolver`] maps it to a path under a root directory. Nothing
//! outside that root is ever read, even through a symlink.

mod open;
mod search;
mod tree;

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use libprocess::http::{
    Answer, BodyWriter, Method, Principal, Realm, Request, Response, RouteOptions, StatusCode,
};
use libprocess::{Context, Future, Process, Promise, quoted};
use mesos_api::v1::{FileInfo, TimeInfo};

use self::open::{list, open};
use crate::json::{Array, Object};

/// Maximum number of bytes returned by one read: 16 pages, as in Apache Mesos.
pub const READ_MAX: u64 = 64 << 10;
/// The chunk size of a download, and the buffered bytes at which a slow client causes backpressure.
const CHUNK_SIZE: u64 = 1 << 20;
const BUFFERED_MAX: usize = 4 << 20;
const PAUSE: Duration = Duration::from_millis(10);

/// A file or directory, and the root directory that it is confined to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfinedPath {
    /// The directory that reads are confined to.
    pub root: PathBuf,
    /// A path under `root`.
    pub path: PathBuf,
}

/// Resolves a virtual path, or returns `None` if it is unknown.
pub type PathResolver = Arc<dyn Fn(&str) -> Option<ConfinedPath> + Send + Sync>;

/// Decides whether a principal is authorized to read a virtual path, which has resolved to the `ConfinedPath`.
pub type MayRead = Arc<dyn Fn(Option<&Principal>, &str, &ConfinedPath) -> bool + Send + Sync>;

/// Returns a resolver that maps only the virtual path `name` to `file`, if there is a file.
pub fn one(name: &'static str, file: Option<PathBuf>) -> PathResolver {
    Arc::new(move |path| {
        let path = (path == name).then(|| file.clone()).flatten()?;
        Some(ConfinedPath { root: path.parent()?.to_owned(), path })
    })
}

/// An error reading a file.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file does not exist.
    #[error("There is no file `{0}`")]
    NotFound(String),
    /// The path resolves outside the root directory, for example through a symlink.
    #[error("`{0}` resolves outside the readable directory")]
    Outside(String),
    /// The client is not authorized to read the file.
    #[error("403 Forbidden")]
    Forbidden,
    /// The path is a directory.
    #[error("`{0}` is a directory")]
    Directory(String),
    /// The path is a FIFO, a socket, a device or a loop of symlinks.
    #[error("`{0}` is not a regular file")]
    NotRegular(String),
    /// An I/O error.
    #[error("Cannot read `{0}`: {1}")]
    Failed(String, io::Error),
}

impl FileError {
    /// Converts an error from opening or reading the file `name`.
    fn of_read(name: String, error: io::Error) -> FileError {
        match error.kind() {
            io::ErrorKind::IsADirectory => FileError::Directory(name),
            io::ErrorKind::InvalidInput => FileError::NotRegular(name),
            _ => FileError::Failed(name, error),
        }
    }

    fn response(&self) -> Response {
        Response::text(self.status(), format!("{self}.\n"))
    }

    /// Returns the HTTP status for this error.
    pub fn status(&self) -> StatusCode {
        match self {
            FileError::NotFound(_) => StatusCode::NOT_FOUND,
            FileError::Forbidden => StatusCode::FORBIDDEN,
            FileError::Outside(_) | FileError::Directory(_) | FileError::NotRegular(_) => {
                StatusCode::BAD_REQUEST
            }
            FileError::Failed(..) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// The files that one client may read.
#[derive(Clone)]
pub struct Readable {
    /// Resolves virtual paths.
    pub places: PathResolver,
    /// The authorization check.
    pub may_read: MayRead,
    /// The client's authenticated principal, if any.
    pub client: Option<Principal>,
}

/// Returns whether a file is marked as a task's credentials. Permission to read a sandbox must not include permission to act as
/// its task.
fn is_private(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "mesos-private")
}

/// Resolves a virtual path to its canonical real path, checking authorization and confinement.
fn locate(files: &Readable, path: &str) -> Result<PathBuf, FileError> {
    let shown = || quoted(path).to_string();
    let place = (files.places)(path.trim_end_matches('/')).ok_or_else(|| FileError::NotFound(shown()))?;
    if !(files.may_read)(files.client.as_ref(), path, &place) {
        return Err(FileError::Forbidden);
    }
    let resolve = |path: &Path| match path.canonicalize() {
        Ok(path) => Ok(path),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Err(FileError::NotFound(shown()))
        }
        Err(error) if error.raw_os_error() == Some(nix::libc::ELOOP) => Err(FileError::NotRegular(shown())),
        Err(error) => Err(FileError::Failed(shown(), error)),
    };
    let root = resolve(&place.root)?;
    let real = if place.path == place.root { root.clone() } else { resolve(&place.path)? };
    if !real.starts_with(&root) {
        return Err(FileError::Outside(shown()));
    }
    if real.ancestors().any(is_private) { Err(FileError::Forbidden) } else { Ok(real) }
}

/// Lists a directory, sorted by path. Returns an empty list for a file. Performs blocking I/O.
///
/// # Errors
///
/// See [`FileError`].
pub fn browse(files: &Readable, path: &str) -> Result<Vec<FileInfo>, FileError> {
    let real = locate(files, path)?;
    let entries = match list(&real) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(Vec::new()),
        // An empty list would make a copy of an unreadable directory look complete.
        Err(error) => return Err(FileError::Failed(quoted(path).to_string(), error)),
    };
    let mut names = NameCache::default();
    let mut infos = Vec::new();
    let failed = |error| FileError::Failed(quoted(path).to_string(), error);
    for entry in entries {
        let entry = entry.map_err(failed)?;
        // A listed file that cannot be read would fail every copy of its directory.
        if is_private(entry.file_name().as_ref()) {
            continue;
        }
        // The index of a log is not one of the task's files, and Apache's agents list none.
        if entry.file_name().as_encoded_bytes().ends_with(b".mesos-times") {
            continue;
        }
        let own = match entry.metadata() {
            // It was removed meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            own => own.map_err(failed)?,
        };
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{}/{name}", path.trim_end_matches('/'));
        // A symlink is shown as its target, if the client may read that and it does not lead back to this directory.
        let target = own.is_symlink().then(|| locate(files, &path).ok()).flatten();
        let target =
            target.filter(|target| !real.starts_with(target)).and_then(|target| fs::metadata(target).ok());
        infos.push(info(path, &target.unwrap_or(own), &mut names));
    }
    infos.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(infos)
}

/// Describes the named entries of a directory, in this order, and omits those that cannot be read. Performs blocking I/O.
fn look_up<'a>(
    files: &Readable,
    directory: &str,
    entries: impl Iterator<Item = &'a str>,
) -> Result<Vec<FileInfo>, FileError> {
    locate(files, directory)?;
    let mut names = NameCache::default();
    let mut infos = Vec::new();
    for entry in entries {
        let path = format!("{}/{entry}", directory.trim_end_matches('/'));
        if let Ok(real) = locate(files, &path)
            && let Ok(metadata) = fs::symlink_metadata(real)
        {
            infos.push(info(path, &metadata, &mut names));
        }
    }
    Ok(infos)
}

/// A cache of user and group names.
#[derive(Default)]
struct NameCache {
    users: BTreeMap<u32, String>,
    groups: BTreeMap<u32, String>,
}

fn info(path: String, metadata: &Metadata, names: &mut NameCache) -> FileInfo {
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

/// Formats a file mode as ls(1) does, such as `drwxr-x---`.
fn format_mode(mode: u32) -> String {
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

/// Returns a file's size and up to [`READ_MAX`] bytes starting at `offset`. Performs blocking I/O.
///
/// # Errors
///
/// See [`FileError`].
pub fn read(
    files: &Readable,
    path: &str,
    offset: u64,
    length: Option<u64>,
) -> Result<(u64, Vec<u8>), FileError> {
    let real = locate(files, path)?;
    read_real(&real, offset, length.unwrap_or(READ_MAX).min(READ_MAX))
        .map_err(|error| FileError::of_read(quoted(path).to_string(), error))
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

/// The `files` actor, which serves the routes below `/files`.
pub struct Files {
    /// Lists all virtual paths. May block.
    names: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    places: PathResolver,
    may_read: MayRead,
    /// The searches that wait for their turn. `None` while none runs.
    searches: Option<VecDeque<(Request, Promise<Response>)>>,
}

impl Files {
    /// Creates the actor. `names` lists the virtual paths for `/files/debug`, and may block.
    pub fn new(
        places: PathResolver,
        may_read: MayRead,
        names: impl Fn() -> Vec<String> + Send + Sync + 'static,
    ) -> Files {
        Files { names: Arc::new(names), places, may_read, searches: None }
    }

    fn debug(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let (files, names) = (self.readable(&request), self.names.clone());
        let answered: Future<Response> = ctx.try_blocking(move || {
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

    /// Runs `f` on a blocking thread and responds with its result.
    fn answer(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
        f: impl FnOnce(&Readable, &Request, &str) -> Result<Response, FileError> + Send + 'static,
    ) -> Answer {
        let path = match path_of(&request) {
            Ok(path) => path,
            Err(refused) => return refused.into(),
        };
        let files = self.readable(&request);
        let answered: Future<Response> =
            ctx.try_blocking(move || f(&files, &request, &path).unwrap_or_else(|error| error.response()));
        answered.into()
    }

    fn browse(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.answer(request, ctx, |files, request, path| {
            let mut out = Vec::new();
            let mut list = Array::new(&mut out);
            let infos = match request.query.get("names") {
                Some(names) => look_up(files, path, names.split('/'))?,
                None => browse(files, path)?,
            };
            for info in infos {
                let mut file = list.object();
                file.field("path", &info.path);
                file.serialize("nlink", &info.nlink());
                file.serialize("size", &info.size());
                file.serialize("mtime", &(info.mtime.map_or(0, |at| at.nanoseconds / 1_000_000_000) as f64));
                file.field("mode", &format_mode(info.mode()));
                file.field("uid", info.uid());
                file.field("gid", info.gid());
                file.end();
            }
            list.end();
            Ok(request.json(out))
        })
    }

    /// If `offset` is absent or -1, returns only the file size.
    fn read(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let (offset, length) = match (number_of(&request, "offset"), number_of(&request, "length")) {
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
        self.stream(request, 0..u64::MAX, ctx)
    }

    /// A route of its own, because an agent that does not know it must not send the whole file in its place.
    fn part(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        match (number_of(&request, "offset"), number_of(&request, "length")) {
            (Ok(offset), Ok(length)) => {
                let start = offset.unwrap_or(0);
                self.stream(request, start..start.saturating_add(length.unwrap_or(u64::MAX)), ctx)
            }
            (Err(refused), _) | (_, Err(refused)) => refused.into(),
        }
    }

    /// Responds with the byte range `wanted`, clamped to the file's size.
    fn stream(&mut self, request: Request, wanted: Range<u64>, ctx: &mut Context<Self>) -> Answer {
        let path = match path_of(&request) {
            Ok(path) => path,
            Err(refused) => return refused.into(),
        };
        let files = self.readable(&request);
        let found = ctx.try_blocking(move || {
            let real = locate(&files, &path)?;
            // Fails now, while the response can still say why, if the path is a directory or is not readable.
            let (size, _) = read(&files, &path, 0, Some(0))?;
            Ok::<_, FileError>((real, size))
        });
        let answer = ctx.map(found, move |_, found, ctx| match found {
            Err(error) => error.response(),
            Ok((real, size)) => {
                let (response, body) = Response::stream(media(&real));
                let response = response.header("Content-Disposition", &disposition(&real));
                let (start, end) = (wanted.start.min(size), wanted.end.min(size));
                send(real, start..end, body, ctx);
                response.header("Content-Length", &(end - start).to_string())
            }
        });
        answer.into()
    }
}

fn path_of(request: &Request) -> Result<String, Response> {
    let path = request.query.get("path").filter(|path| !path.is_empty()).cloned();
    path.ok_or_else(|| Response::text(StatusCode::BAD_REQUEST, "Expecting 'path=value' in query.\n"))
}

/// As in Apache Mesos, -1 stands for no value.
fn number_of(request: &Request, name: &str) -> Result<Option<u64>, Response> {
    match request.query.get(name).map(|text| text.parse::<i64>()) {
        None | Some(Ok(-1)) => Ok(None),
        Some(Ok(number @ 0..)) => Ok(Some(number as u64)),
        Some(_) => Err(Response::text(
            StatusCode::BAD_REQUEST,
            format!("Expecting '{name}' to be a number that is not negative.\n"),
        )),
    }
}

/// Returns the `Content-Disposition` of a download. Apache Mesos never quotes the name, so it is quoted only if RFC 6266
/// requires that.
fn disposition(path: &Path) -> String {
    let odd = |c: char| c.is_control() || matches!(c, '"' | '\\');
    let name = path.file_name().unwrap_or_default().to_string_lossy().replace(odd, "");
    let is_token = name.chars().all(|c| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c));
    let quote = if is_token { "" } else { "\"" };
    format!("attachment; filename={quote}{name}{quote}")
}

/// Returns the media type that Apache Mesos gives a common extension. It is never a type that a browser would execute.
fn media(path: &Path) -> &'static str {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("txt" | "c" | "h" | "pl") => "text/plain",
        Some("py") => "text/x-python",
        Some("tsv") => "text/tab-separated-values",
        Some("sh") => "application/x-sh",
        Some("tar") => "application/x-tar",
        Some("zip") => "application/zip",
        Some("gif") => "image/gif",
        Some("png") => "image/png",
        Some("jpg" | "jpeg") => "image/jpeg",
        _ => "application/octet-stream",
    }
}

/// Streams the bytes `rest` of a file in chunks, with backpressure from the client.
fn send(path: PathBuf, rest: Range<u64>, body: BodyWriter, ctx: &mut Context<Files>) {
    if rest.is_empty() {
        return body.finish();
    }
    if body.n_waiting() > BUFFERED_MAX {
        ctx.delay(PAUSE, move |_, ctx| send(path, rest, body, ctx));
        return;
    }
    let Range { start, end } = rest;
    let piece = ctx.try_blocking(move || {
        let piece = read_real(&path, start, CHUNK_SIZE.min(end - start));
        (path, body, piece)
    });
    ctx.then(piece, move |_, piece, ctx| {
        let Ok((path, body, piece)) = piece else { return };
        match piece {
            Ok((_, data)) if !data.is_empty() => {
                let next = start + data.len() as u64;
                if body.write(data).is_ok() {
                    send(path, next..end, body, ctx);
                }
            }
            // Abort the response so that the client does not mistake a truncated file for a complete one.
            _ => body.abort(),
        }
    });
}

impl Process for Files {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let read = |summary| RouteOptions::help(summary).only(Method::GET).realm(Realm::ReadOnly);
        ctx.route_with(
            "/browse",
            read("Lists the files in a directory, or only those in `names=A/B`."),
            Self::browse,
        );
        ctx.route_with("/read", read("Reads part of a file."), Self::read);
        ctx.route_with(
            "/search",
            read("Searches the logs in a sandbox, for the master's /logs."),
            Self::search,
        );
        ctx.route_with("/download", read("Downloads a file."), Self::download);
        ctx.route_with("/part", read("Downloads `length` bytes of a file, from `offset`."), Self::part);
        ctx.route_with(
            "/tree",
            read("Lists a directory recursively, with the contents of its small files."),
            Self::tree,
        );
        ctx.route_with("/debug", read("Lists the virtual paths and their real paths."), Self::debug);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mode_is_shown_as_by_ls() {
        assert_eq!([0o100_644, 0o040_750].map(format_mode), ["-rw-r--r--", "drwxr-x---"]);
    }

    #[test]
    fn a_file_name_is_quoted_only_if_it_is_not_a_token() {
        let shown = ["/a/std.out", "/a/b; \"c\n"].map(|path| disposition(path.as_ref()));
        assert_eq!(shown, ["attachment; filename=std.out", "attachment; filename=\"b; c\""]);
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
        let places: PathResolver = Arc::new(move |path: &str| {
            Some(ConfinedPath { root: at.clone(), path: at.join(path.trim_start_matches('/')) })
        });
        let files = Readable { places, may_read: Arc::new(|_, _, _| true), client: None };
        assert_eq!(read(&files, "/stdout", 1, Some(3)).unwrap(), (5, b"ell".to_vec()));
        assert_eq!(read(&files, "/stdout", u64::MAX, None).unwrap(), (5, Vec::new()));
        for outside in ["/link", "/../secret"] {
            assert!(matches!(read(&files, outside, 0, None), Err(FileError::Outside(_))), "{outside}");
        }
        for missing in ["/none", "/stdout/none"] {
            assert!(matches!(read(&files, missing, 0, None), Err(FileError::NotFound(_))), "{missing}");
        }
        fs::write(root.join(".token.mesos-private"), "x").unwrap();
        std::os::unix::fs::symlink(".token.mesos-private", root.join("token")).unwrap();
        for private in ["/.token.mesos-private", "/.token.mesos-private/", "/token"] {
            assert!(matches!(read(&files, private, 0, None), Err(FileError::Forbidden)), "{private}");
        }
        // A FIFO without a writer.
        nix::unistd::mkfifo(&root.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert!(matches!(read(&files, "/pipe", 0, None), Err(FileError::NotRegular(_))));
        assert!(matches!(read(&files, "", 0, None), Err(FileError::Directory(_))));
        std::os::unix::fs::symlink(".", root.join("cycle")).unwrap();
        assert!(list(&root.join("cycle")).is_err(), "a directory that has become a symlink is not listed");
        assert!(format_mode(browse(&files, "").unwrap()[0].mode()).starts_with('l'));
        let paths: Vec<_> = browse(&files, "/").unwrap().into_iter().map(|info| info.path).collect();
        assert_eq!(paths, ["/cycle", "/link", "/pipe", "/stdout", "/token"]);
        let named = look_up(&files, "", ["stdout", "none", "token", "..", "pipe"].into_iter()).unwrap();
        assert_eq!(Vec::from_iter(named.into_iter().map(|info| info.path)), ["/stdout", "/pipe"]);
    }
}
