//! A load generator that sends requests without waiting for responses (HTTP pipelining, RFC 9112 §9.3.2).
//!
//! ureq cannot do that. All other requests go through [`crate::http`].

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::TIMEOUT;

/// The status and the headers of a response.
#[derive(Debug)]
pub struct Head {
    /// The status code.
    pub status: u16,
    /// Names and values.
    pub headers: Vec<(String, String)>,
}

impl Head {
    /// Returns the value of the header `name`, matched case-insensitively.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(it, _)| it.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }
}

/// An HTTP connection for many requests.
pub struct Pipeline {
    reader: BufReader<TcpStream>,
    host: SocketAddr,
}

impl Pipeline {
    /// Connects to a node.
    pub fn open(to: SocketAddr) -> io::Result<Pipeline> {
        let stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Pipeline { reader: BufReader::with_capacity(256 << 10, stream), host: to })
    }

    /// Sends raw bytes.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.reader.get_mut().write_all(bytes)
    }

    /// Sends a POST request with one write.
    pub fn post(&mut self, path: &str, headers: &[(&str, &str)], body: &[u8]) -> io::Result<()> {
        let mut request =
            format!("POST {path} HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n", self.host, body.len());
        for (name, value) in headers {
            request.push_str(&format!("{name}: {value}\r\n"));
        }
        request.push_str("\r\n");
        let mut request = request.into_bytes();
        request.extend_from_slice(body);
        self.send(&request)
    }

    /// Reads the status and the headers of a response.
    pub fn read_head(&mut self) -> io::Result<Head> {
        let broken = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
        let mut line = String::new();
        self.reader.read_line(&mut line)?;
        let status = line.split(' ').nth(1).and_then(|status| status.parse().ok());
        let status = status.ok_or_else(|| broken("the response has no status"))?;
        let mut headers = Vec::new();
        loop {
            line.clear();
            self.reader.read_line(&mut line)?;
            match line.trim_end().split_once(": ") {
                Some((name, value)) => headers.push((name.to_owned(), value.to_owned())),
                None => return Ok(Head { status, headers }),
            }
        }
    }

    /// Reads a response with a `Content-Length`, and its body into `body`.
    pub fn read_response(&mut self, body: &mut Vec<u8>) -> io::Result<Head> {
        let head = self.read_head()?;
        let length = head.header("Content-Length").and_then(|length| length.parse().ok()).unwrap_or(0);
        body.resize(length, 0);
        self.reader.read_exact(body)?;
        Ok(head)
    }

    /// Reads one chunk of a chunked body. Returns `None` after the last chunk.
    pub fn read_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = String::new();
        self.reader.read_line(&mut line)?;
        let size = usize::from_str_radix(line.trim(), 16).map_err(|_| {
            io::Error::new(io::ErrorKind::InvalidData, format!("invalid chunk size: {line:?}"))
        })?;
        let mut chunk = vec![0; size + 2];
        self.reader.read_exact(&mut chunk)?;
        chunk.truncate(size);
        Ok((size > 0).then_some(chunk))
    }
}
