//! Per-peer memory limits, and peers that do not support links.

use mesos_testkit::eventually;

use super::*;

/// Held by the tests that measure this program's memory, so that they do not measure each other.
static MEASURING: Mutex<()> = Mutex::new(());

#[test]
fn a_peer_that_never_reads_takes_limited_memory_and_delays_no_other() {
    let _measuring = MEASURING.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let (a, b) = (undisturbed_node(), undisturbed_node());
    let ((from, _), (to, _)) = (peer(&a, "from"), peer(&b, "to"));
    // Sends the greeting of a link and keepalives, but never reads.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let deaf = Upid::new("deaf", listener.local_addr().unwrap());
    let greeted = greeting(VERSION, deaf.address());
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(b"HTTP/1.1 101 Switching Protocols\r\n\r\n").unwrap();
        stream.write_all(&greeted).unwrap();
        while stream.write_all(b"\x01\x00\x00\x00\x00").is_ok() {
            std::thread::sleep(Duration::from_millis(500));
        }
    });
    // Far more than all other tests of this program use meanwhile.
    let before = resident();
    for _ in 0..1200 {
        let deaf = deaf.clone();
        from.dispatch(move |_, ctx| ctx.send(&deaf, Blob)).wait(SOON).unwrap();
    }
    let grown = resident().saturating_sub(before);
    assert!(grown < 600 << 20, "grew by {} MiB", grown >> 20);
    send(&from, &remote(&to), Echo(1, vec![]));
    eventually(SOON, "an answer", || numbers(&from) == [1]);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_peer_with_a_slow_pace_may_be_silent_until_it_is_sent_a_message() {
    let a = undisturbed_node();
    let (linker, exits) = peer(&a, "linker");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = Upid::new("silent", listener.local_addr().unwrap());
    link(&linker, &silent);
    let (mut stream, _) = listener.accept().unwrap();
    let request = String::from_utf8(read_until(&mut stream, b"\r\n\r\n")).unwrap();
    assert!(request.contains("\r\nLibprocess-Pace: 1\r\n"), "{request}");
    stream.write_all(b"HTTP/1.1 101 Switching Protocols\r\nLibprocess-Pace: 15\r\n\r\n").unwrap();
    stream.write_all(&greeting(VERSION, silent.address())).unwrap();
    // The node answers a frame long before the 15 s of its pace are over.
    let keepalive = b"\x01\x00\x00\x00\x00";
    read_until(&mut stream, b"silent");
    // The process `a` has exited, without a reason.
    stream.write_all(b"\x04\x00\x00\x00\x03\x01a\x00").unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    read_until(&mut stream, keepalive);
    assert!(
        exits.recv_timeout(Duration::from_secs(5)).is_err(),
        "4 s is the limit of the quickest pace only"
    );
    assert!(!sees_silence(&linker), "4 s is the limit of the quickest pace only");
    send(&linker, &silent, Echo(1, vec![]));
    // An idle link would wait for a minute.
    eventually(SOON, "the peer is unresponsive", || sees_silence(&linker));
}

/// A large message that is made quickly.
struct Blob;

impl Message for Blob {
    fn name() -> &'static str {
        "test.Blob"
    }
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), libprocess::EncodeError> {
        out.resize(out.len() + (1 << 20), 7);
        Ok(())
    }
    fn decode(_: &[u8]) -> Result<Blob, DecodeError> {
        Ok(Blob)
    }
}

/// Returns this program's resident set size in bytes.
fn resident() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
}

/// A fake peer without link support: declines the upgrade like a web server, then reports the requests it
/// receives.
struct Foreign {
    address: SocketAddr,
    requests: mpsc::Receiver<String>,
    streams: mpsc::Receiver<TcpStream>,
}

fn foreign() -> Foreign {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (show, requests) = mpsc::channel();
    let (hand, streams) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let _ = hand.send(stream.try_clone().unwrap());
            let show = show.clone();
            std::thread::spawn(move || {
                let mut text = String::new();
                let mut buffer = [0; 4096];
                while let Ok(n @ 1..) = stream.read(&mut buffer) {
                    text.push_str(std::str::from_utf8(&buffer[..n]).unwrap());
                    while let Some(end) = request_end(&text) {
                        let request: String = text.drain(..end).collect();
                        let upgrade = request.starts_with("GET /__link__ ");
                        let answer: &[u8] = match upgrade {
                            true => b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
                            false => b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n",
                        };
                        let _ = stream.write_all(answer);
                        let _ = show.send(request);
                    }
                }
            });
        }
    });
    Foreign { address, requests, streams }
}

/// Where the first request in `text` ends, if it is complete.
fn request_end(text: &str) -> Option<usize> {
    let head = text.find("\r\n\r\n")? + 4;
    if !text[..head].contains("Transfer-Encoding: chunked") {
        return Some(head);
    }
    text[head..].find("\r\n0\r\n\r\n").map(|end| head + end + 7)
}

#[test]
fn peer_without_link_support_gets_http_requests() {
    let a = node();
    let (from, exits) = peer(&a, "from");
    let foreign = foreign();
    let to = Upid::new("slave(1)", foreign.address);
    link(&from, &to);
    let request = || foreign.requests.recv_timeout(SOON).unwrap();
    assert!(request().starts_with("GET /__link__ HTTP/1.1\r\n"));
    for n in 1..=2u8 {
        send(&from, &to, Note(u64::from(n), b"ab".to_vec()));
        assert_eq!(
            request(),
            format!(
                "POST /slave(1)/test.Note HTTP/1.1\r\nUser-Agent: libprocess/{0}\r\nLibprocess-From: {0}\r\n\
                 Connection: Keep-Alive\r\nHost: {1}\r\nTransfer-Encoding: chunked\r\n\r\n\
                 4\r\n{2}\u{2}ab\r\n0\r\n\r\n",
                from.upid(),
                foreign.address,
                n as char,
            )
        );
    }
    // One connection for the upgrade, and one for everything else, whose loss is reported.
    let _probe = foreign.streams.recv_timeout(SOON).unwrap();
    let stream = foreign.streams.recv_timeout(SOON).unwrap();
    assert!(exits.try_recv().is_err());
    assert!(foreign.streams.try_recv().is_err());
    stream.shutdown(Shutdown::Both).unwrap();
    assert_eq!(exits.recv_timeout(SOON).unwrap(), to);
    // The node remembers the kind of its peer.
    send(&from, &to, Note(3, vec![]));
    assert!(request().starts_with("POST /slave(1)/test.Note HTTP/1.1\r\n"));
}

/// A message of any size, without the cost of a codec.
struct Bulk(Vec<u8>);

impl Message for Bulk {
    fn name() -> &'static str {
        "test.Bulk"
    }
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), libprocess::EncodeError> {
        out.extend_from_slice(&self.0);
        Ok(())
    }
    fn decode(body: &[u8]) -> Result<Bulk, DecodeError> {
        Ok(Bulk(body.to_vec()))
    }
}

struct Sizes(Vec<usize>);

impl Process for Sizes {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|sizes, bulk: Bulk, _| sizes.0.push(bulk.0.len()));
    }
}

#[test]
fn a_large_message_arrives_and_one_above_the_limit_is_dropped() {
    let (a, b) = (undisturbed_node(), undisturbed_node());
    let (from, exits) = peer(&a, "from");
    let to = b.spawn("to", Sizes(Vec::new())).unwrap();
    let target: Upid = to.to_string().parse().unwrap();
    link(&from, &target);
    for size in [40 << 20, 65 << 20, 1] {
        send(&from, &target, Bulk(vec![0; size]));
        if size == 40 << 20 {
            // Once the first message is sent, the queue has room, so the second is dropped only for its size.
            eventually(SOON, "the large one", || sizes(&to) == [40 << 20]);
        }
    }
    eventually(SOON, "the small one", || sizes(&to) == [40 << 20, 1]);
    assert!(exits.try_recv().is_err());
}

fn sizes(pid: &Pid<Sizes>) -> Vec<usize> {
    pid.dispatch(|sizes, _| sizes.0.clone()).wait(SOON).unwrap()
}

#[test]
fn falls_back_to_apache_protocol_on_close_unless_peer_supports_links() {
    let a = node();
    let (from, exits) = peer(&a, "from");
    // Closes the first connection, then reports what comes on the second.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let to = Upid::new("to", listener.local_addr().unwrap());
    send(&from, &to, Note(1, vec![]));
    drop(listener.accept().unwrap());
    let (mut second, _) = listener.accept().unwrap();
    let mut start = [0; 9];
    second.read_exact(&mut start).unwrap();
    assert_eq!(&start, b"POST /to/");
    // A node known to support links is expected to come back.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let to = Upid::new("to", listener.local_addr().unwrap());
    link(&from, &to);
    let (mut first, _) = listener.accept().unwrap();
    first.write_all(b"HTTP/1.1 101 Switching Protocols\r\n\r\n").unwrap();
    first.write_all(&greeting(VERSION, to.address())).unwrap();
    read_until(&mut first, b"\x02\x02to");
    drop(first);
    assert_eq!(exits.recv_timeout(SOON).unwrap(), to);
    link(&from, &to);
    drop(listener.accept().unwrap());
    assert_eq!(exits.recv_timeout(SOON).unwrap(), to);
}

/// One megabyte, of which only the first byte matters.
struct Slab(u8);

impl Message for Slab {
    fn name() -> &'static str {
        "test.Slab"
    }
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), libprocess::EncodeError> {
        out.resize(out.len() + (1 << 20), self.0);
        Ok(())
    }
    fn decode(body: &[u8]) -> Result<Slab, DecodeError> {
        body.first().map(|first| Slab(*first)).ok_or_else(|| DecodeError::new("test.Slab", "it is empty"))
    }
}

struct Flooded(Vec<u8>);

impl Process for Flooded {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|flooded, slab: Slab, _| flooded.0.push(slab.0));
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_connection_is_not_read_while_it_has_too_many_unhandled_messages() {
    let here = undisturbed_node();
    let there = Node::builder().listen("127.0.0.1:0").runtime(Runtime::new(2).unwrap()).start().unwrap();
    let (sender, _exits) = peer(&here, "sender");
    let flooded = there.spawn_on(1, "flooded", Flooded(Vec::new())).unwrap();
    let (other, exits) = Peer::new();
    let other = there.spawn_on(0, "other", other).unwrap();
    // Opened from there, so that the connection is not served by worker 0.
    let to = sender.upid().clone();
    other.call(move |_, ctx| {
        ctx.link(&to);
        ctx.send(&to, Echo(0, vec![]));
    });
    eventually(SOON, "the link stands", || n_notes(&other) == 1);

    let (open, gate) = mpsc::channel::<()>();
    flooded.call(move |_, _| gate.recv().unwrap());
    let flood = |numbers: std::ops::Range<u8>| {
        let (flooded, other) = (remote(&flooded), remote(&other));
        sender.call(move |_, ctx| {
            let last = u64::from(numbers.end);
            for n in numbers {
                ctx.send(&flooded, Slab(n));
            }
            ctx.send(&other, Note(last, vec![]));
        });
    };
    flood(0..60);
    eventually(SOON, "what is within the bound has come", || numbers(&other) == [0, 60]);
    flood(60..110);
    // Longer than a peer may be silent.
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(5) {
        assert_eq!(numbers(&other), [0, 60], "no more is read");
        std::thread::sleep(Duration::from_millis(50));
    }
    open.send(()).unwrap();
    eventually(SOON, "the rest is read", || numbers(&other) == [0, 60, 110]);
    let got = flooded.dispatch(|flooded, _| flooded.0.clone()).wait(SOON).unwrap();
    assert_eq!(got, (0..110).collect::<Vec<u8>>());
    assert!(exits.try_recv().is_err(), "the link was never lost");
}

#[test]
fn the_memory_of_incomplete_frames_is_limited() {
    let _measuring = MEASURING.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let a = node();
    let peer_address = confirmer();
    let before = resident();
    // The machine has more memory than all incomplete frames may take.
    let mut streams: Vec<_> = (0..24)
        .map(|_| {
            let (mut stream, _) = upgrade(&a, VERSION, peer_address);
            stream.write_all(&greeting(VERSION, peer_address)).unwrap();
            stream.write_all(&(60u32 << 20).to_le_bytes()).unwrap();
            stream
        })
        .collect();
    let piece = vec![0; 1 << 20];
    let mut n_closed = 0;
    for _ in 0..59 {
        for stream in &mut streams {
            n_closed += usize::from(stream.write_all(&piece).is_err());
        }
    }
    let grown = resident().saturating_sub(before);
    assert!(grown < 1 << 30, "grew by {} MiB", grown >> 20);
    assert!(n_closed > 0);
}
