//! The fetcher: copies or downloads the URIs of a command into its sandbox, before the command starts.
//!
//! It is a separate process that runs as the container's user, so that a framework can fetch only local files which
//! that user may read.

mod destination;
pub mod download;
pub(crate) mod extract;
pub(crate) mod tree;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;
use std::{fs, io};

use mesos_api::error::with_causes;
use mesos_api::try_eprintln;
use mesos_api::v1::command_info::Uri;

use self::destination::prepare_file;
use self::download::{DownloadError, download};
use self::extract::extract;
use super::http::{Proxies, RedactedUri, redact_in};
use crate::host::environment;
use crate::plan::{FetchRequest, Item};

/// The variables of the agent that its fetchers inherit, in either case.
const INHERITED_VARIABLES: &[&str] =
    &["ALL_PROXY", "FTP_PROXY", "HTTPS_PROXY", "HTTP_PROXY", "NO_PROXY", "SSL_CERT_DIR", "SSL_CERT_FILE"];

/// Returns the agent's proxy and CA variables, overridden by `--executor_environment_variables`.
pub fn base_environment(of_executors: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let is_inherited = |name: &str| {
        INHERITED_VARIABLES.iter().any(|it| it.eq_ignore_ascii_case(name))
            && !of_executors.keys().any(|it| it.eq_ignore_ascii_case(name))
    };
    environment::of_this_process()
        .filter(|(name, _)| is_inherited(name))
        .chain(of_executors.clone())
        .collect()
}

/// The fetcher settings from the agent's flags.
#[derive(Debug, Clone)]
pub struct FetcherSettings {
    /// The base directory of relative URIs.
    pub frameworks_home: Option<PathBuf>,
    /// The Hadoop installation whose client fetches all other URI schemes.
    pub hadoop_home: Option<PathBuf>,
    /// The idle timeout of downloads.
    pub stall: Duration,
    /// The cache directory.
    pub cache: PathBuf,
    /// The maximum size of the cache.
    pub cache_bytes: u64,
    /// `--fetcher_query_in_file_names`
    pub keeps_query: bool,
    /// See [`base_environment`].
    pub environment: BTreeMap<String, String>,
}

impl FetchRequest {
    pub(crate) fn needs_hadoop(&self) -> bool {
        let mut uncached = self.items.iter().filter(|item| item.cached.is_none());
        uncached.any(|item| matches!(source(split_digest(&item.uri).0, None), Ok(Source::Hadoop)))
    }
}

impl Item {
    /// Returns the cached or local file that the fetcher reads. `home` is the base directory of relative URIs.
    pub(crate) fn host_path(&self, home: Option<&Path>) -> Option<PathBuf> {
        self.cached.clone().or_else(|| match source(split_digest(&self.uri).0, home) {
            Ok(Source::Local(path)) => std::path::absolute(path).ok(),
            _ => None,
        })
    }
}

impl From<&Uri> for Item {
    fn from(uri: &Uri) -> Item {
        Item {
            uri: uri.value.trim_start().to_owned(),
            executable: uri.executable.unwrap_or(false),
            extract: uri.extract.unwrap_or(true),
            output_file: uri.output_file.clone(),
            cached: None,
            extracted: None,
            mounted: None,
        }
    }
}

/// Why a URI could not be fetched.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("`{0}` is not a valid URI: it is empty or contains a backslash, a single quote or a NUL")]
    Characters(RedactedUri),
    #[error("`{0}` has no path")]
    NoPath(RedactedUri),
    #[error("`{0}` is a relative path, and the agent was started without --frameworks_home")]
    Relative(RedactedUri),
    #[error("the output file `{0}` is empty, absolute or leaves the sandbox")]
    Output(String),
    #[error("could not fetch `{uri}` to `{to}`")]
    Copy { uri: RedactedUri, to: PathBuf, source: io::Error },
    #[error("could not download `{uri}`: {reason}")]
    Download { uri: RedactedUri, reason: DownloadError },
    #[error("`{uri}` has the SHA-256 digest {actual}, not {expected}")]
    Digest { uri: RedactedUri, expected: String, actual: String },
    #[error("could not extract `{archive}`{reason}")]
    Extract { archive: PathBuf, reason: String, source: io::Error },
}

impl FetchError {
    fn is_disk_full(&self) -> bool {
        use DownloadError::File;
        let (Self::Copy { source, .. }
        | Self::Extract { source, .. }
        | Self::Download { reason: File(source), .. }) = self
        else {
            return false;
        };
        matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}

/// The fetcher's exit status if the disk is full. The sandbox's stderr may have no room for the error then.
pub(crate) const EXIT_DISK_FULL: u8 = 28;

/// Fetches all URIs. Writes errors to stderr, which is a file in the sandbox.
pub fn main(request: &FetchRequest) -> ExitCode {
    match request.items.iter().try_for_each(|item| fetch(item, request)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            try_eprintln!("{}", with_causes(&error));
            if error.is_disk_full() { EXIT_DISK_FULL.into() } else { ExitCode::FAILURE }
        }
    }
}

fn fetch(item: &Item, request: &FetchRequest) -> Result<(), FetchError> {
    // A shipped program comes from within the cluster.
    let is_shipped = mesos_api::shipping::digest_of(&item.uri).is_some();
    let proxies = if is_shipped { Proxies::default() } else { Proxies::from_environment() };
    let keeps_query = request.keeps_query || has_ambiguous_name(item, &request.items);
    let (uri, digest) = split_digest(&item.uri);
    let item = &Item { uri: uri.to_owned(), ..item.clone() };
    let source = source(&item.uri, request.frameworks_home.as_deref())?;
    let target = target(item, keeps_query)?;
    let to = request.sandbox.join(&target);
    let failed = |source| FetchError::Copy { uri: item.uri.as_str().into(), to: to.clone(), source };
    let mut volumes = request.linked_volumes.iter();
    let in_volume = volumes.find_map(|it| Some((request.sandbox.join(it), target.strip_prefix(it).ok()?)));
    let (base, below) = in_volume.unwrap_or((request.sandbox.clone(), target.as_path()));
    prepare_file(&base, below).map_err(failed)?;
    let (name, directory) = (to.file_name().unwrap_or_default().to_string_lossy(), request.sandbox.as_path());
    let extracts = item.extract && !item.executable;
    let visible = |path: &Path| item.mounted.clone().unwrap_or_else(|| path.to_owned());
    if let Some(tree) = &item.extracted
        && tree::copy(tree, directory).map_err(failed)?
    {
        return Ok(());
    }
    // The agent needs the space of an incomplete file to checkpoint the failure.
    let discard = || _ = fs::remove_file(&to);
    // `fs::copy` calls copy_file_range(2), which creates a reflink if the filesystem supports it.
    let copy =
        |path: &Path| fs::copy(visible(path), &to).map(drop).inspect_err(|_| discard()).map_err(failed);
    match (&item.cached, source) {
        // The archive itself stays in the cache.
        (Some(cached), _) if extracts && extract(&visible(cached), &name, directory)? => return Ok(()),
        // A driver starts an executor for each core, and a copy of its program for each would fill the disk. A fetcher that
        // sees the cache only through a read-only mount must not give its task a way to write there.
        (Some(cached), _) if is_shipped && item.mounted.is_none() && fs::hard_link(cached, &to).is_ok() => {}
        (Some(path), _) => copy(path)?,
        (None, Source::Local(path)) => copy(&path)?,
        (None, Source::Network) => {
            let stall = Duration::from_secs(request.stall_seconds);
            download(&item.uri, &to, stall, proxies, &|line| try_eprintln!("{line}"))
                .inspect_err(|_| discard())?;
        }
        (None, Source::Hadoop) => {
            let program =
                request.hadoop_home.as_ref().map_or("hadoop".into(), |home| home.join("bin/hadoop"));
            let copied = run(Command::new(program).args(["fs", "-copyToLocal", &item.uri]).arg(&to), uri);
            copied.map_err(|reason| FetchError::Download { uri: item.uri.as_str().into(), reason })?;
        }
    }
    // A cached file was verified when it was downloaded.
    if let Some(expected) = digest.filter(|_| item.cached.is_none()) {
        let actual = crate::images::digest::hash(&to).map_err(failed)?;
        if !actual.eq_ignore_ascii_case(expected) {
            fs::remove_file(&to).map_err(failed)?;
            return Err(FetchError::Digest {
                uri: item.uri.as_str().into(),
                expected: expected.to_owned(),
                actual,
            });
        }
    }
    if item.executable {
        return fs::set_permissions(&to, fs::Permissions::from_mode(0o755)).map_err(failed);
    }
    if extracts {
        extract(&to, &name, directory)?;
    }
    Ok(())
}

/// Returns the file name of a command's URI, if the fetcher extracts that file.
pub(crate) fn archive_name(uri: &Uri, all: &[Uri], keeps_query: bool) -> Option<String> {
    let (item, all): (Item, Vec<Item>) = (uri.into(), all.iter().map(Item::from).collect());
    let keeps_query = keeps_query || has_ambiguous_name(&item, &all);
    let item = Item { uri: split_digest(&item.uri).0.to_owned(), ..item };
    let name = target(&item, keeps_query).ok()?.file_name()?.to_str()?.to_owned();
    (item.extract && !item.executable && extract::is_archive(&name)).then_some(name)
}

/// Splits `URI#sha256=HEX` into the URI and the digest that its content must have. PEP 503 defines this syntax.
pub(crate) fn split_digest(uri: &str) -> (&str, Option<&str>) {
    uri.rsplit_once("#sha256=").map_or((uri, None), |(uri, digest)| (uri, Some(digest)))
}

/// Where a URI is fetched from.
#[derive(Debug, PartialEq, Eq)]
enum Source {
    Local(PathBuf),
    Network,
    /// Any other scheme, such as `hdfs` or `s3a`. Fetched with the Hadoop client.
    Hadoop,
}

/// Validates a URI and returns its source.
fn source(uri: &str, home: Option<&Path>) -> Result<Source, FetchError> {
    // Signed URLs have single quotes, as in `filename*=UTF-8''a.txt`.
    if uri.is_empty() || uri.contains(['\\', '\0']) || uri.contains('\'') && !is_http(uri) {
        return Err(FetchError::Characters(uri.into()));
    }
    if let Some(rest) = uri.strip_prefix("file://") {
        let path = rest.strip_prefix("localhost").unwrap_or(rest);
        let absolute = path.starts_with('/');
        return if absolute { Ok(Source::Local(path.into())) } else { Err(FetchError::NoPath(uri.into())) };
    }
    if let Some((scheme, rest)) = uri.split_once("://") {
        if !rest.contains('/') {
            return Err(FetchError::NoPath(uri.into()));
        }
        let is_network = ["http", "https", "ftp", "ftps"].contains(&scheme);
        return Ok(if is_network { Source::Network } else { Source::Hadoop });
    }
    if uri.starts_with('/') {
        return Ok(Source::Local(uri.into()));
    }
    home.map(|home| Source::Local(home.join(uri))).ok_or_else(|| FetchError::Relative(uri.into()))
}

fn is_http(uri: &str) -> bool {
    uri.starts_with("http://") || uri.starts_with("https://")
}

/// Returns the last segment of a URI's path.
pub(crate) fn base_name(uri: &str) -> &str {
    let uri = split_digest(uri.trim_start()).0;
    let path = uri.split_once(['?', '#']).filter(|_| is_http(uri)).map_or(uri, |(path, _)| path);
    path.rsplit('/').next().unwrap_or_default()
}

/// Returns whether only the query identifies an item's file, as with `get?id=1` and `get?id=2`.
fn has_ambiguous_name(item: &Item, all: &[Item]) -> bool {
    let name = base_name(&item.uri);
    name.is_empty()
        || all
            .iter()
            .any(|it| it.uri != item.uri && it.output_file.as_deref().unwrap_or(base_name(&it.uri)) == name)
}

/// Returns the destination path, relative to the sandbox.
fn target(item: &Item, keeps_query: bool) -> Result<PathBuf, FetchError> {
    let name = match &item.output_file {
        Some(name) => name.as_str(),
        None if keeps_query => item.uri.rsplit('/').next().unwrap_or_default(),
        None => base_name(&item.uri),
    };
    let path = Path::new(name);
    let stays = path.components().all(|component| matches!(component, Component::Normal(_)));
    match (name.is_empty(), stays, &item.output_file) {
        (false, true, _) => Ok(path.to_owned()),
        (_, _, Some(_)) => Err(FetchError::Output(name.to_owned())),
        (_, _, None) => Err(FetchError::NoPath(item.uri.as_str().into())),
    }
}

/// Runs a program to completion. On failure, the error includes its stderr, without the secrets of `uri`.
fn run(command: &mut Command, uri: &str) -> Result<(), DownloadError> {
    let program = command.get_program().to_string_lossy().into_owned();
    let child = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn();
    let output = child
        .and_then(|child| child.wait_with_output())
        .map_err(|error| DownloadError::Spawn { program: program.clone(), error })?;
    if output.status.success() {
        return Ok(());
    }
    let message: String =
        redact_in(&String::from_utf8_lossy(&output.stderr), uri).trim().chars().take(500).collect();
    Err(DownloadError::Exit { program, status: output.status, stderr: message })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(uri: &str) -> Item {
        Item {
            uri: uri.into(),
            executable: false,
            extract: true,
            output_file: None,
            cached: None,
            extracted: None,
            mounted: None,
        }
    }

    fn request(sandbox: &Path, items: Vec<Item>) -> FetchRequest {
        FetchRequest {
            items,
            sandbox: sandbox.into(),
            frameworks_home: None,
            hadoop_home: None,
            stall_seconds: 60,
            keeps_query: false,
            linked_volumes: Vec::new(),
        }
    }

    #[test]
    fn local_paths_and_supported_schemes_are_accepted_and_others_are_refused() {
        let home = Some(Path::new("/home/fw"));
        for (uri, path) in [
            ("/a/b", "/a/b"),
            ("file:///a/b", "/a/b"),
            ("file://localhost/a/b", "/a/b"),
            ("c/d", "/home/fw/c/d"),
        ] {
            assert_eq!(source(uri, home).unwrap(), Source::Local(path.into()));
        }
        assert_eq!(source("http://x/y", home).unwrap(), Source::Network);
        assert!(matches!(source("http://x", home), Err(FetchError::NoPath(_))));
        assert_eq!(source("hdfs://x/y", home).unwrap(), Source::Hadoop);
        assert!(matches!(source("c/d", None), Err(FetchError::Relative(_))));
        assert!(matches!(source("/a'b", home), Err(FetchError::Characters(_))));
        assert!(matches!(source("file://", home), Err(FetchError::NoPath(_))));
    }

    #[test]
    fn a_file_never_lands_outside_the_sandbox() {
        assert_eq!(target(&item("/a/b.tar"), false).unwrap(), Path::new("b.tar"));
        assert!(matches!(target(&item("/a/"), false), Err(FetchError::NoPath(_))));
        assert!(matches!(target(&item("/a/.."), false), Err(FetchError::NoPath(_))));
        for name in ["", "/etc/x", "../x", "a/../../x"] {
            let item = Item { output_file: Some(name.into()), ..item("/a/b") };
            assert!(matches!(target(&item, false), Err(FetchError::Output(_))), "{name}");
        }
    }

    #[test]
    fn a_query_is_part_of_the_name_only_if_files_would_collide() {
        let all =
            ["https://h/a.tgz?sig=x/y", "http://h/get?id=1", "http://h/get?id=2", "http://h/?f", "/b?c"]
                .map(item);
        let names = all.each_ref().map(|it| target(it, has_ambiguous_name(it, &all)).unwrap());
        assert_eq!(names, ["a.tgz", "get?id=1", "get?id=2", "?f", "b?c"].map(PathBuf::from));
    }

    #[test]
    fn a_shipped_program_is_linked_unless_the_cache_is_mounted() {
        use std::os::unix::fs::MetadataExt;
        let sandbox = tempfile::tempdir().unwrap();
        let cached = sandbox.path().join("cached");
        fs::write(&cached, "program").unwrap();
        let n_links = |uri: &str, mounted: Option<PathBuf>| {
            let item =
                Item { cached: Some(cached.clone()), mounted, output_file: Some("run".into()), ..item(uri) };
            fetch(&item, &request(sandbox.path(), Vec::new())).unwrap();
            fs::metadata(sandbox.path().join("run")).unwrap().nlink()
        };
        let shipped = mesos_api::shipping::uri("host:80", &"0a".repeat(32));
        assert_eq!(n_links(&shipped, None), 2);
        assert_eq!(n_links(&shipped, Some(cached.clone())), 1);
        assert_eq!(n_links("http://host/run", None), 1);
    }

    #[test]
    fn files_are_copied_made_executable_or_extracted() {
        let from = tempfile::tempdir().unwrap();
        let sandbox = tempfile::tempdir().unwrap();
        let path = |name: &str| from.path().join(name).display().to_string();
        fs::write(path("run"), "#!/bin/sh\n").unwrap();
        fs::write(path("inner"), "inside").unwrap();
        let tar = Command::new("tar")
            .arg("-C")
            .arg(from.path())
            .args(["-czf", &path("x.tar.gz"), "inner"])
            .status();
        assert!(tar.unwrap().success());
        let items = vec![
            Item { executable: true, output_file: Some("bin/run".into()), ..item(&path("run")) },
            item(&format!("file://{}", path("x.tar.gz"))),
        ];
        let request = request(sandbox.path(), items);
        request.items.iter().try_for_each(|item| fetch(item, &request)).unwrap();
        let mode = fs::metadata(sandbox.path().join("bin/run")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o755);
        assert_eq!(fs::read_to_string(sandbox.path().join("inner")).unwrap(), "inside");
        assert!(sandbox.path().join("x.tar.gz").exists(), "the archive stays");
        // Neither a leading space, a wrong extension nor a directory changes the result.
        fs::remove_file(sandbox.path().join("inner")).unwrap();
        let (value, output_file) = (format!(" {}", path("x.tar.gz")), Some("below/x.tar".into()));
        fetch(&Item::from(&Uri { value, output_file, ..Uri::default() }), &request).unwrap();
        assert!(sandbox.path().join("inner").exists());
        // A file replaces a symlink that an archive has left.
        std::os::unix::fs::symlink(path("inner"), sandbox.path().join("run")).unwrap();
        fetch(&item(&path("run")), &request).unwrap();
        assert_eq!(fs::read_to_string(path("inner")).unwrap(), "inside");
        let error = fetch(&item(&path("absent")), &request).unwrap_err();
        assert!(error.to_string().starts_with("could not fetch"), "{error}");
    }
}
