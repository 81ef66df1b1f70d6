//! A small blocking HTTP client that keeps its connection.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::TIMEOUT;

/// The header that routes which change a master's state require.
pub const JSON: [(&str, &str); 1] = [("Content-Type", "application/json")];

/// The status and the headers of a response.
#[derive(Debug)]
pub struct Head {
    /// The status code.
    pub status: u16,
    /// Names and values.
    pub headers: Vec<(String, String)>,
}

impl Head {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(it, _)| it.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }
}

/// An HTTP connection for many requests.
pub struct Connection {
    reader: BufReader<TcpStream>,
    host: SocketAddr,
}

impl Connection {
    /// Connects to a node.
    pub fn open(to: SocketAddr) -> io::Result<Connection> {
        let stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Connection { reader: BufReader::with_capacity(256 << 10, stream), host: to })
    }

    /// The bytes of a GET request.
    pub fn get_request(&self, path: &str) -> Vec<u8> {
        format!("GET {path} HTTP/1.1\r\nHost: {}\r\n\r\n", self.host).into_bytes()
    }

    /// Sends bytes as they are.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.reader.get_mut().write_all(bytes)
    }

    /// Sends a POST request with one write.
    pub fn post(&mut self, path: &str, headers: &[(&str, &str)], body: &[u8]) -> io::Result<()> {
        self.write("POST", path, headers, body)
    }

    fn write(&mut self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> io::Result<()> {
        let mut request =
            format!("{method} {path} HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n", self.host, body.len());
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

    /// Reads one chunk of a chunked body; `None` at its end.
    pub fn read_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = String::new();
        self.reader.read_line(&mut line)?;
        let size = usize::from_str_radix(line.trim(), 16).map_err(|_| {
            io::Error::new(io::ErrorKind::InvalidData, format!("not the size of a chunk: {line:?}"))
        })?;
        let mut chunk = vec![0; size + 2];
        self.reader.read_exact(&mut chunk)?;
        chunk.truncate(size);
        Ok((size > 0).then_some(chunk))
    }

    /// Sends `GET path` and reads the answer into `body`. Any status but 200 is an error.
    pub fn get(&mut self, path: &str, body: &mut Vec<u8>) -> io::Result<()> {
        self.send(&self.get_request(path))?;
        match self.read_response(body)?.status {
            200 => Ok(()),
            status => Err(io::Error::other(format!("`GET {path}` is answered with status {status}"))),
        }
    }
}

/// The JSON answer to `GET path`, over a new connection.
pub fn get_json(to: SocketAddr, path: &str) -> io::Result<serde_json::Value> {
    let mut body = Vec::new();
    Connection::open(to)?.get(path, &mut body)?;
    Ok(serde_json::from_slice(&body)?)
}

/// Sends JSON over a new connection. Any answer but a success is an error.
pub fn request(to: SocketAddr, method: &str, path: &str, json: &serde_json::Value) -> io::Result<()> {
    let (mut connection, mut body) = (Connection::open(to)?, Vec::new());
    connection.write(method, path, &JSON, json.to_string().as_bytes())?;
    match connection.read_response(&mut body)?.status {
        200..300 => Ok(()),
        status => {
            Err(io::Error::other(format!("`{method} {path}`: {status} {}", String::from_utf8_lossy(&body))))
        }
    }
}
