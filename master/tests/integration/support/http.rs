//! A minimal HTTP client.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use mesos_api::schema::Described;
use mesos_api::v1::scheduler::{Call, Event};
use serde_json::Value;

use super::TIMEOUT;

/// A response with its complete body.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Reply {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        header(&self.headers, name)
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }
}

fn header<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    headers.iter().find(|(it, _)| it.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
}

fn send(
    to: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(to).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut head = format!(
        "{method} {path} HTTP/1.1\r\nHost: {to}\r\nConnection: close\r\nContent-Length: {}\r\n",
        body.len()
    );
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    head.push_str("\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    stream.write_all(body).unwrap();
    BufReader::new(stream)
}

fn read_head(reader: &mut BufReader<TcpStream>) -> (u16, Vec<(String, String)>) {
    let mut line = String::new();
    reader.read_line(&mut line).unwrap();
    let status = line.split(' ').nth(1).unwrap_or_else(|| panic!("no status in `{line}`")).parse().unwrap();
    let mut headers = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        match line.trim_end().split_once(": ") {
            Some((name, value)) => headers.push((name.to_owned(), value.to_owned())),
            None => return (status, headers),
        }
    }
}

/// Reads one chunk, or `None` at the end of the body.
fn read_chunk(reader: &mut BufReader<TcpStream>) -> Option<Vec<u8>> {
    let mut line = String::new();
    reader.read_line(&mut line).unwrap();
    let size = usize::from_str_radix(line.trim(), 16).unwrap_or_else(|_| panic!("no chunk size: `{line}`"));
    let mut chunk = vec![0; size + 2];
    reader.read_exact(&mut chunk).unwrap();
    chunk.truncate(size);
    (size > 0).then_some(chunk)
}

pub(crate) fn request(
    to: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> Reply {
    let mut reader = send(to, method, path, headers, body);
    let (status, headers) = read_head(&mut reader);
    let mut body = Vec::new();
    if header(&headers, "Transfer-Encoding") == Some("chunked") {
        while let Some(chunk) = read_chunk(&mut reader) {
            body.extend(chunk);
        }
    } else {
        reader.read_to_end(&mut body).unwrap();
    }
    Reply { status, headers, body }
}

/// Returns the status and first chunk of a response that may stream forever.
pub(crate) fn begin(
    to: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> (u16, String) {
    let mut reader = send(to, method, path, headers, body);
    let (status, headers) = read_head(&mut reader);
    let is_stream = header(&headers, "Transfer-Encoding") == Some("chunked");
    let first = is_stream.then(|| read_chunk(&mut reader)).flatten().unwrap_or_default();
    (status, String::from_utf8_lossy(&first).into_owned())
}

pub(crate) fn get(to: SocketAddr, path: &str) -> Reply {
    request(to, "GET", path, &[], b"")
}

pub(crate) const SCHEDULER: &str = "/api/v1/scheduler";

/// A streaming RecordIO response.
pub(crate) struct Stream {
    reader: BufReader<TcpStream>,
    decoder: mesos_api::recordio::Decoder,
    protobuf: bool,
    headers: Vec<(String, String)>,
}

impl Stream {
    /// Sends the request and reads only the response headers.
    pub(crate) fn open(to: SocketAddr, path: &str, protobuf: bool, body: &[u8]) -> Stream {
        let headers = [("Content-Type", media(protobuf)), ("Accept", media(protobuf))];
        Stream::open_with(to, path, protobuf, &headers, body)
    }

    /// Like `open`, but in JSON and with an `Authorization` header.
    pub(crate) fn open_as(to: SocketAddr, path: &str, account: &str, body: &[u8]) -> Stream {
        let headers = [("Content-Type", media(false)), ("Authorization", account)];
        Stream::open_with(to, path, false, &headers, body)
    }

    fn open_with(
        to: SocketAddr,
        path: &str,
        protobuf: bool,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Stream {
        let mut reader = send(to, "POST", path, headers, body);
        let (status, headers) = read_head(&mut reader);
        assert_eq!(status, 200);
        assert_eq!(header(&headers, "Content-Type"), Some(media(protobuf)));
        Stream { reader, decoder: mesos_api::recordio::Decoder::new(1 << 20), protobuf, headers }
    }

    /// Returns the next record, or `None` at the end of the stream.
    pub(crate) fn next<M: Described>(&mut self) -> Option<M> {
        loop {
            if let Some(record) = self.decoder.next_record().unwrap() {
                return Some(match self.protobuf {
                    true => mesos_api::wire::decode(&record).unwrap(),
                    false => mesos_api::json::from_slice(&record).unwrap(),
                });
            }
            self.decoder.feed(&read_chunk(&mut self.reader)?);
        }
    }
}

/// A subscribed HTTP scheduler.
pub(crate) struct Scheduler {
    to: SocketAddr,
    stream: Stream,
    pub(crate) stream_id: String,
    pub(crate) framework_id: String,
}

fn encode(call: &Call, protobuf: bool) -> Vec<u8> {
    if protobuf { prost::Message::encode_to_vec(call) } else { mesos_api::json::to_vec(call) }
}

fn media(protobuf: bool) -> &'static str {
    if protobuf { "application/x-protobuf" } else { "application/json" }
}

impl Scheduler {
    /// Sends SUBSCRIBE and reads only the response headers.
    pub(crate) fn open(to: SocketAddr, call: &Call, protobuf: bool) -> Scheduler {
        let stream = Stream::open(to, SCHEDULER, protobuf, &encode(call, protobuf));
        let stream_id = header(&stream.headers, "Mesos-Stream-Id").unwrap().to_owned();
        Scheduler { to, stream, stream_id, framework_id: String::new() }
    }

    pub(crate) fn subscribe(to: SocketAddr, call: &Call, protobuf: bool) -> Scheduler {
        let mut scheduler = Scheduler::open(to, call, protobuf);
        let event = scheduler.next().unwrap();
        scheduler.framework_id = event.subscribed.expect("SUBSCRIBED comes first").framework_id.to_string();
        scheduler
    }

    /// Returns the next event, or `None` at the end of the stream.
    pub(crate) fn next(&mut self) -> Option<Event> {
        self.stream.next()
    }

    /// Skips to the next event of type `kind`.
    pub(crate) fn wait(&mut self, kind: mesos_api::v1::scheduler::event::Type) -> Event {
        loop {
            let event = self.next().expect("the stream ended");
            if event.r#type() == kind {
                return event;
            }
        }
    }

    pub(crate) fn call(&self, call: Call) -> Reply {
        let call = Call { framework_id: Some(self.framework_id.as_str().into()), ..call };
        let headers =
            [("Content-Type", media(self.stream.protobuf)), ("Mesos-Stream-Id", self.stream_id.as_str())];
        request(self.to, "POST", SCHEDULER, &headers, &encode(&call, self.stream.protobuf))
    }
}
