//! Streams a blob from a registry, and resumes the download if the connection breaks.

use std::io::{self, Read};
use std::time::Duration;

use ring::digest::{Context as Hash, SHA256};
use ureq::BodyReader;
use ureq::http::StatusCode;

use crate::digest::digits;
use crate::fetcher::download;

/// The maximum number of consecutive attempts without progress.
const TRIES: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct BlobStream<'a> {
    client: &'a ureq::Agent,
    uri: String,
    authorization: Option<&'a str>,
    report: &'a dyn Fn(&str),
    progress: download::Progress<'a>,
    body: Option<BodyReader<'static>>,
    have: u64,
    total: Option<u64>,
    n_failed: u32,
    hash: Hash,
}

impl<'a> BlobStream<'a> {
    pub(super) fn new(
        client: &'a ureq::Agent,
        uri: &'a str,
        authorization: Option<&'a str>,
        report: &'a dyn Fn(&str),
    ) -> BlobStream<'a> {
        BlobStream {
            client,
            uri: uri.to_owned(),
            authorization,
            report,
            progress: download::Progress::new(uri, None, report),
            body: None,
            have: 0,
            total: None,
            n_failed: 0,
            hash: Hash::new(&SHA256),
        }
    }

    /// Reads to the end and returns the SHA-256 of the whole blob.
    pub(super) fn finish(mut self) -> io::Result<String> {
        let mut rest = vec![0; 256 << 10];
        while self.read(&mut rest)? > 0 {}
        self.progress.done(self.have);
        Ok(digits(self.hash.finish()))
    }

    fn open(&self) -> io::Result<(BodyReader<'static>, Option<u64>)> {
        let mut request = self.client.get(&self.uri);
        if self.have > 0 {
            request = request.header("Range", format!("bytes={}-", self.have));
        }
        if let Some(authorization) = self.authorization {
            request = request.header("Authorization", authorization);
        }
        let response = request.call().map_err(io::Error::other)?;
        let length =
            response.headers().get("Content-Length").and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
        let status = response.status();
        let mut body = response.into_body().into_reader();
        match status {
            StatusCode::PARTIAL_CONTENT => Ok((body, length.map(|length| self.have + length))),
            StatusCode::OK => {
                // The server ignored the range. Blobs are content-addressed, so skip the bytes already read.
                io::copy(&mut (&mut body).take(self.have), &mut io::sink())?;
                Ok((body, length))
            }
            status => Err(io::Error::other(format!("the server answered {status}"))),
        }
    }

    fn read_once(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.body.is_none() {
            let (body, total) = self.open()?;
            (self.body, self.total) = (Some(body), total);
        }
        let n = self.body.as_mut().map_or(Ok(0), |body| body.read(buffer))?;
        if n == 0 && self.total.is_some_and(|total| self.have < total) {
            return Err(io::Error::other(format!("the download was interrupted after {} bytes", self.have)));
        }
        Ok(n)
    }
}

impl Read for BlobStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.read_once(buffer) {
                Ok(n) => {
                    self.hash.update(&buffer[..n]);
                    self.have += n as u64;
                    self.n_failed = 0;
                    self.progress.reached(self.have);
                    return Ok(n);
                }
                Err(error) => {
                    self.body = None;
                    self.n_failed += 1;
                    if self.n_failed >= TRIES {
                        return Err(error);
                    }
                    (self.report)(&format!("fetching `{}`: {error}; trying again", self.uri));
                    #[expect(clippy::disallowed_methods, reason = "it does not run on an actor's thread")]
                    std::thread::sleep(RETRY_DELAY);
                }
            }
        }
    }
}
