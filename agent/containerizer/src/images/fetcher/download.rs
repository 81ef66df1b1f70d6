//! HTTP downloads. An interrupted download is resumed with a range request if the server supports it. See RFC
//! 9110, section 14.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use ureq::http::{HeaderMap, StatusCode};

use super::{FetchError, run};
use crate::images::http;
use crate::images::http::{HttpClient, Proxies, RedactedUri, RequestError};

/// The maximum number of consecutive attempts without progress.
const TRIES: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often progress is written to the sandbox's stderr.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const CHUNK_BYTES: usize = 256 << 10;

/// Why a download attempt failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DownloadError {
    #[error("{0}")]
    File(io::Error),
    #[error("{0}")]
    Request(RequestError),
    #[error("the server answered {0}")]
    Status(StatusCode),
    #[error("the download was interrupted: {0}")]
    Body(io::Error),
    #[error("the download was interrupted after {n_bytes} bytes")]
    Truncated { n_bytes: u64 },
    #[error("`{program}` could not be run: {error}")]
    Spawn { program: String, error: io::Error },
    #[error("`{program}` failed with {status}: {stderr}")]
    Exit { program: String, status: ExitStatus, stderr: String },
}

impl DownloadError {
    /// Whether a retry may succeed.
    fn is_transient(&self) -> bool {
        match self {
            Self::Request(error) => error.is_transient(),
            Self::Status(status) => http::is_transient(*status),
            Self::Body(_) | Self::Truncated { .. } => true,
            Self::File(_) | Self::Spawn { .. } | Self::Exit { .. } => false,
        }
    }
}

/// Downloads `uri` to the file `to`. `stall` is the idle timeout. `report` receives progress messages.
pub(crate) fn download(
    uri: &str,
    to: &Path,
    stall: Duration,
    proxies: Proxies,
    report: &dyn Fn(&str),
) -> Result<(), FetchError> {
    let failed = |reason| FetchError::Download { uri: uri.into(), reason };
    if !uri.starts_with("http") {
        return ftp(uri, to, stall).map_err(failed);
    }
    let mut file = File::create(to).map_err(|error| failed(DownloadError::File(error)))?;
    let mut download = Download { client: HttpClient::new(stall, proxies, None), uri, version: None, report };
    let (mut tries, mut reached) = (0, 0);
    loop {
        let why = match download.resume(&mut file) {
            Ok(()) => return Ok(()),
            Err(why) if why.is_transient() => why,
            Err(why) => return Err(failed(why)),
        };
        let size = file.metadata().map_or(0, |it| it.len());
        if size > reached {
            (tries, reached) = (0, size);
        }
        tries += 1;
        if tries == TRIES {
            return Err(failed(why));
        }
        report(&format!("fetching `{}`: {why}; trying again", RedactedUri::from(uri)));
        #[expect(clippy::disallowed_methods, reason = "runs in the fetcher process, not on an actor")]
        std::thread::sleep(RETRY_DELAY);
    }
}

struct Download<'a> {
    client: HttpClient,
    uri: &'a str,
    /// The `ETag` or `Last-Modified` validator, sent as `If-Range` so that parts of two versions are never
    /// mixed.
    version: Option<String>,
    report: &'a dyn Fn(&str),
}

impl Download<'_> {
    /// Downloads the part of the file that is still missing.
    fn resume(&mut self, file: &mut File) -> Result<(), DownloadError> {
        let mut have = file.seek(io::SeekFrom::End(0)).map_err(DownloadError::File)?;
        let range = format!("bytes={have}-");
        let headers = match self.version.as_deref().filter(|_| have > 0) {
            Some(version) => vec![("Range", range.as_str()), ("If-Range", version)],
            None => Vec::new(),
        };
        let response = self.client.get(self.uri, None, &headers).map_err(DownloadError::Request)?;
        match response.status() {
            StatusCode::PARTIAL_CONTENT if have > 0 => {}
            StatusCode::OK => {
                file.set_len(0).and_then(|()| file.rewind()).map_err(DownloadError::File)?;
                (have, self.version) = (0, version_of(response.headers()));
            }
            status => return Err(DownloadError::Status(status)),
        }
        let length =
            response.headers().get("Content-Length").and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
        let total = length.map(|length| have + length);
        let mut body = response.into_body().into_reader();
        let mut progress = Progress::new(self.uri, total, self.report);
        let mut piece = vec![0; CHUNK_BYTES];
        loop {
            let length = match body.read(&mut piece) {
                Ok(0) => break,
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(DownloadError::Body(error)),
            };
            file.write_all(&piece[..length]).map_err(DownloadError::File)?;
            have += length as u64;
            progress.reached(have);
        }
        if total.is_some_and(|total| have < total) {
            return Err(DownloadError::Truncated { n_bytes: have });
        }
        progress.done(have);
        Ok(())
    }
}

fn version_of(headers: &HeaderMap) -> Option<String> {
    // A weak ETag does not guarantee identical bytes.
    let tag = headers.get("ETag").and_then(|tag| tag.to_str().ok()).filter(|tag| !tag.starts_with("W/"));
    let version = tag.or_else(|| headers.get("Last-Modified")?.to_str().ok());
    version.map(str::to_owned)
}

/// Reports the progress of a download.
struct Progress<'a> {
    uri: RedactedUri,
    total: Option<u64>,
    started: Instant,
    reported: Instant,
    report: &'a dyn Fn(&str),
}

#[expect(clippy::disallowed_methods, reason = "reports wall-clock time, and does not run on an actor")]
impl<'a> Progress<'a> {
    fn new(uri: &str, total: Option<u64>, report: &'a dyn Fn(&str)) -> Progress<'a> {
        let now = Instant::now();
        Progress { uri: uri.into(), total, started: now, reported: now, report }
    }

    fn reached(&mut self, have: u64) {
        if self.reported.elapsed() >= REPORT_INTERVAL {
            self.reported = Instant::now();
            let part = self.total.filter(|total| *total > 0).map(|total| format!(" of {}", megabytes(total)));
            let part = part.unwrap_or_default();
            (self.report)(&format!("fetching `{}`: {}{part}", self.uri, megabytes(have)));
        }
    }

    fn done(&self, have: u64) {
        let seconds = self.started.elapsed().as_secs_f64();
        (self.report)(&format!("fetched `{}`: {} in {seconds:.1} s", self.uri, megabytes(have)));
    }
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

/// Downloads over FTP by running `curl`, which must be installed. Few frameworks use FTP.
fn ftp(uri: &str, to: &Path, stall: Duration) -> Result<(), DownloadError> {
    let stall = stall.as_secs().max(1).to_string();
    let mut curl = Command::new("curl");
    // `--disable` skips `.curlrc`, which a task of the same user can write.
    curl.args(["--disable", "--silent", "--show-error", "--fail", "--location", "--globoff"]);
    curl.args(["--connect-timeout", "60", "--speed-limit", "1", "--speed-time", &stall, "--output"]);
    run(curl.arg(to).arg("--").arg(uri), uri)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// Serves the responses in order. The thread returns the ranges that were requested.
    fn serve(answers: Vec<String>) -> (String, thread::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let uri = format!("http://{}/file", listener.local_addr().unwrap());
        let ranges = thread::spawn(move || {
            let answer = |answer: &String| {
                let (mut stream, _) = listener.accept().unwrap();
                let lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
                let lines: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                stream.write_all(answer.as_bytes()).unwrap();
                lines.into_iter().find(|line| line.to_lowercase().starts_with("range")).unwrap_or_default()
            };
            answers.iter().map(answer).collect()
        });
        (uri, ranges)
    }

    fn answer(status: &str, length: usize, body: &str) -> String {
        format!(
            "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nETag: \"v\"\r\nConnection: close\r\n\r\n{body}"
        )
    }

    #[test]
    fn interrupted_download_is_resumed() {
        let directory = tempfile::tempdir().unwrap();
        let to = directory.path().join("file");
        let answers =
            vec![answer("200 OK", 10, "01234"), answer("503 Busy", 0, ""), answer("206 Partial", 5, "56789")];
        let (uri, ranges) = serve(answers);
        download(&uri, &to, Duration::from_secs(20), Proxies::default(), &|_| ()).unwrap();
        assert_eq!(std::fs::read_to_string(&to).unwrap(), "0123456789");
        let ranges: Vec<_> = ranges.join().unwrap().iter().map(|it| it.to_lowercase()).collect();
        assert_eq!(ranges, ["", "range: bytes=5-", "range: bytes=5-"]);
    }

    #[test]
    fn client_error_is_reported_without_retry() {
        let directory = tempfile::tempdir().unwrap();
        let (uri, _) = serve(vec![answer("404 Not Found", 0, "")]);
        let error = download(
            &uri,
            &directory.path().join("file"),
            Duration::from_secs(20),
            Proxies::default(),
            &|_| (),
        )
        .unwrap_err();
        assert!(error.to_string().ends_with("the server answered 404 Not Found"), "{error}");
    }

    #[test]
    fn stalled_server_times_out() {
        let directory = tempfile::tempdir().unwrap();
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let uri = format!("http://{}/file", silent.local_addr().unwrap());
        let error = download(
            &uri,
            &directory.path().join("file"),
            Duration::from_millis(50),
            Proxies::default(),
            &|_| (),
        )
        .unwrap_err();
        assert!(error.to_string().contains("timeout"), "{error}");
    }
}
