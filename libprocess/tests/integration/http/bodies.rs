//! Bodies and streams, and their limits.

use mesos_testkit::eventually;

use super::*;

#[test]
fn bodies_arrive_complete_in_every_encoding() {
    let (node, _) = node();
    let mut client = Client::new(&node);
    let got = client.send("POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabc").receive();
    assert_eq!(got.text(), "POST /desk(1)/echo [] {} abc");
    let chunked = "POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n";
    for _ in 0..2 {
        client.send(chunked);
    }
    for byte in chunked.as_bytes() {
        client.send([*byte]);
    }
    for _ in 0..3 {
        assert_eq!(client.receive().text(), "POST /desk(1)/echo [] {} abcde");
    }
    let packed = gzip(b"compressed");
    client.send(format!(
        "POST /echo HTTP/1.1\r\nHost: x\r\nContent-Encoding: gzip\r\nContent-Length: {}\r\n\r\n",
        packed.len()
    ));
    assert_eq!(client.send(&packed).receive().text(), "POST /desk(1)/echo [] {} compressed");
    let large = vec![b'x'; 3 << 20];
    client.send(format!(
        "POST /echo HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: {}\r\n\r\n",
        large.len()
    ));
    assert_eq!(client.head().status, 100);
    assert_eq!(client.send(&large).receive().body.len(), large.len() + "POST /desk(1)/echo [] {} ".len());
}

fn gzip(body: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn a_body_that_is_too_large_is_refused_before_it_is_read() {
    let (node, _) = node();
    let too_large = |got: ReceivedResponse| {
        assert_eq!((got.status, got.text()), (413, "The body of this request may have 1000 bytes at most."));
    };
    // `Content-Length` is too large.
    too_large(
        Client::new(&node)
            .send("POST /small HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999\r\n\r\n")
            .receive(),
    );
    // A chunked body exceeds the limit while being read.
    let mut client = Client::new(&node);
    client.send("POST /small HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    client.send(format!("400\r\n{}\r\n", "x".repeat(1024)));
    client.send("0\r\n\r\n");
    too_large(client.receive());
    assert_eq!(
        client.get("/echo").status,
        200,
        "the rest of the body was short, so the connection is reused"
    );
    // Too large after decompression.
    let bomb = gzip(&vec![0; 1 << 20]);
    let mut client = Client::new(&node);
    client.send(format!(
        "POST /small HTTP/1.1\r\nHost: x\r\nContent-Encoding: gzip\r\nContent-Length: {}\r\n\r\n",
        bomb.len()
    ));
    client.stream.write_all(&bomb).unwrap();
    too_large(client.receive());
    let mut client = Client::new(&node);
    let got = client
        .send("POST /small HTTP/1.1\r\nHost: x\r\nContent-Encoding: br\r\nContent-Length: 1\r\n\r\nx")
        .receive();
    assert_eq!(got.status, 415);
    let got = client
        .send("POST /small HTTP/1.1\r\nHost: x\r\nContent-Encoding: gzip\r\nContent-Length: 1\r\n\r\nx")
        .receive();
    assert_eq!(got.status, 400);
}

#[test]
fn an_endless_body_is_cut_off_but_the_refusal_arrives() {
    let (node, _) = node();
    let mut client = Client::new(&node);
    client.send("POST /small HTTP/1.1\r\nHost: x\r\nContent-Length: 9999999999\r\n\r\n");
    assert_eq!(client.receive().status, 413);
    let chunk = vec![b'x'; 1 << 20];
    let mut sent = 0;
    while client.stream.write_all(&chunk).is_ok() && sent < 1024 {
        sent += 1;
    }
    assert!(sent < 1024, "a gigabyte was taken from a client that had been refused");
}

#[test]
fn large_answers_are_compressed_if_the_client_accepts_it() {
    let (node, _) = node();
    let mut client = Client::new(&node);
    let with = |accept: &str, path: &str| {
        format!("GET {path} HTTP/1.1\r\nHost: x\r\nAccept-Encoding: {accept}\r\n\r\n")
    };
    let got = client.send(with("deflate, gzip", "/big")).receive();
    assert_eq!(got.headers["content-encoding"], "gzip");
    assert_eq!(got.headers["content-type"], "application/json");
    let mut body = String::new();
    flate2::read::GzDecoder::new(&got.body[..]).read_to_string(&mut body).unwrap();
    assert_eq!(body, "x".repeat(4096));
    for (accept, path) in [("gzip;q=0", "/big"), ("identity", "/big"), ("gzip", "/echo")] {
        assert!(!client.send(with(accept, path)).receive().headers.contains_key("content-encoding"));
    }
    let got = client.send(with("gzip", "/stream")).head();
    assert!(!got.headers.contains_key("content-encoding"), "streams are never compressed");
}

#[test]
fn a_stream_is_sent_in_chunks_as_it_is_written() {
    let (node, pid) = node();
    let mut client = Client::new(&node);
    let got =
        client.send("GET /stream HTTP/1.1\r\nHost: x\r\n\r\nGET /echo HTTP/1.1\r\nHost: x\r\n\r\n").head();
    assert_eq!(got.headers["content-type"], "application/json");
    assert_eq!(got.headers["transfer-encoding"], "chunked");
    assert!(!got.headers.contains_key("content-length"));
    assert_eq!(client.chunk(), b"first");
    pid.call(|desk, _| desk.streams[0].write("second").unwrap());
    assert_eq!(client.chunk(), b"second");
    pid.call(|desk, _| desk.streams.clear());
    assert_eq!(client.chunk(), b"");
    assert_eq!(client.receive().status, 200, "the request behind the stream has had to wait");
}

#[test]
fn http_1_0_stream_is_delimited_by_close() {
    let (node, pid) = node();
    let mut client = Client::new(&node);
    let got = client.send("GET /stream HTTP/1.0\r\n\r\n").head();
    assert!(!got.headers.contains_key("transfer-encoding"));
    pid.call(|desk, _| desk.streams.clear());
    while client.fill() {}
    assert_eq!(client.buffer, b"first");
}

#[test]
fn stream_writer_detects_client_disconnect() {
    let (node, pid) = node();
    for half in [false, true] {
        let (left, leaves) = mpsc::channel();
        pid.dispatch(move |desk, _| desk.left = Some(left)).wait(SOON).unwrap();
        let mut client = Client::new(&node);
        client.send("GET /stream HTTP/1.1\r\nHost: x\r\n\r\n").head();
        assert_eq!(client.chunk(), b"first");
        if half {
            client.stream.shutdown(Shutdown::Write).unwrap();
        } else {
            drop(client);
        }
        leaves.recv_timeout(SOON).unwrap();
        let write = pid.dispatch(|desk, _| desk.streams.pop().unwrap().write("more"));
        assert_eq!(write.wait(SOON).unwrap(), Err(WriteError::Closed));
    }
}

#[test]
fn a_client_that_never_reads_a_stream_is_cut_off() {
    let (node, pid) = node();
    let mut client = Client::new(&node);
    client.send("GET /stream HTTP/1.1\r\nHost: x\r\n\r\n").head();
    let mut written = 0;
    eventually(SOON, "the stream buffer is full", || {
        let write = pid.dispatch(|desk, _| desk.streams[0].write(vec![b'x'; 1 << 20])).wait(SOON).unwrap();
        written += 1;
        write == Err(WriteError::Full)
    });
    assert!(written < 64, "{written} MiB were kept for a client that reads nothing");
    eventually(SOON, "the stream is closed", || {
        pid.dispatch(|desk, _| desk.streams[0].is_closed()).wait(SOON).unwrap()
    });
    // In-flight bytes may still arrive, but not the terminating chunk.
    let mut bytes = Vec::new();
    let result = client.stream.read_to_end(&mut bytes);
    assert!(result.is_err() || !bytes.ends_with(b"0\r\n\r\n"));
}
