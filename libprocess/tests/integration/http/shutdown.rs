//! A graceful shutdown finishes the requests that have begun, or reports them.

use libprocess::{FutureError, StopError};

use super::*;

#[test]
fn open_requests_are_finished_and_new_ones_refused() {
    let (node, server) = node();
    let [mut idle, mut download, mut upload, mut stream, mut events] =
        std::array::from_fn(|_| Client::new(&node));
    assert_eq!(idle.get("/echo").status, 200);
    download.send("GET /huge HTTP/1.1\r\nHost: x\r\n\r\n").head();
    stream.send("GET /rows HTTP/1.1\r\nHost: x\r\n\r\n").head();
    events.send("GET /stream HTTP/1.1\r\nHost: x\r\n\r\n").head();
    upload.send("POST /echo HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\n");
    assert_eq!(upload.head().status, 100);

    let stopped = node.shutdown_gracefully(Duration::from_secs(3600));
    assert!(idle.is_closed());
    assert_eq!(Client::new(&node).get("/echo").status, 503);
    download.exactly(64 << 20);
    assert_eq!(upload.send("abc").receive().text(), "POST /desk(1)/echo [] {} abc");
    assert_eq!([events.chunk(), events.chunk()], [&b"first"[..], b""]);
    server.call(|server, _| {
        server.streams[0].write("last").unwrap();
        server.streams.remove(0).finish();
    });
    assert_eq!([stream.chunk(), stream.chunk()], [&b"last"[..], b""]);
    assert_eq!(stopped.wait(SOON), Ok(()));
}

#[test]
fn a_stream_that_outlasts_the_drain_is_reset_and_reported() {
    let (node, _) = node();
    let mut client = Client::new(&node);
    client.send("GET /rows HTTP/1.1\r\nHost: x\r\n\r\n").head();
    let drained = node.drain_http(Duration::from_millis(10)).wait(SOON);
    assert_eq!(drained, Err(FutureError::Stop(StopError::HttpCutOff(1))));
    node.shutdown().wait(SOON).unwrap();
    let end = client.stream.read(&mut [0; 16]).map_err(|error| error.kind());
    assert_eq!(end, Err(std::io::ErrorKind::ConnectionReset));
}

#[test]
fn a_response_in_the_send_buffer_survives_another_request() {
    for connection in ["keep-alive", "close"] {
        let (node, _) = node();
        let mut client = Client::new(&node);
        client.send(format!("GET /long HTTP/1.1\r\nHost: x\r\nConnection: {connection}\r\n\r\n")).head();
        let mut idle = Client::new(&node);
        assert_eq!(idle.get("/echo").status, 200);
        let drained = node.drain_http(Duration::from_secs(3600));
        assert!(idle.is_closed());
        client.send("GET /echo HTTP/1.1\r\nHost: x\r\n\r\n");
        assert!(client.exactly(LONG) == long());
        assert_eq!(drained.wait(SOON), Ok(()));
    }
}

#[test]
fn a_body_is_complete_only_if_its_writer_finishes_it() {
    let (node, server) = node();
    let mut client = Client::new(&node);
    client.send("GET /rows HTTP/1.1\r\nHost: x\r\n\r\n").head();
    server.call(|server, _| server.streams.remove(0).finish());
    assert_eq!(client.chunk(), b"");
    client.send("GET /rows HTTP/1.1\r\nHost: x\r\n\r\n").head();
    server.call(|_, ctx| ctx.fail("on purpose"));
    let end = client.stream.read(&mut [0; 16]).map_err(|error| error.kind());
    assert_eq!(end, Err(std::io::ErrorKind::ConnectionReset));
}
