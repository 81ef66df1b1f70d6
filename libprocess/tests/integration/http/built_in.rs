//! The endpoints that every node has.

use super::*;

#[test]
fn metrics_are_served_as_json_and_for_prometheus() {
    let (node, _) = node();
    node.metrics().counter("desk/letters").add(2);
    let mut client = Client::new(&node);
    let got = client.get("/metrics/snapshot?timeout=5secs");
    assert_eq!(got.headers["content-type"], "application/json");
    let all: serde_json::Value = serde_json::from_slice(&got.body).unwrap();
    assert_eq!(all["desk/letters"], 2.0);
    assert!(all["system/cpus_total"].as_f64() >= Some(1.0));
    assert!(got.text().contains("\"desk/letters\":2.0"), "{}", got.text());
    let got = client.get("/metrics");
    assert!(got.text().contains("# TYPE desk_letters counter\ndesk_letters 2\n"), "{:?}", got.text());
    assert_eq!(client.get("/metrics/snapshot?timeout=soon").status, 400);
}

#[test]
fn snapshots_are_rate_limited() {
    let (node, _) = node();
    node.clock().pause();
    let mut client = Client::new(&node);
    let mut second = Client::new(&node);
    assert_eq!(client.get("/metrics/snapshot").status, 200);
    second.send("GET /metrics/snapshot HTTP/1.1\r\nHost: x\r\n\r\n");
    second.stream.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    assert!(second.stream.peek(&mut [0]).is_err(), "answered before its time");
    second.stream.set_read_timeout(Some(SOON)).unwrap();
    node.clock().advance(Duration::from_millis(500));
    assert_eq!(second.receive().status, 200);
}

#[test]
fn the_built_in_endpoints_describe_the_node() {
    let (node, _) = node();
    node.spawn("version", libprocess::Version::new("{\"version\":\"1\"}")).unwrap();
    let mut client = Client::new(&node);
    let all: serde_json::Value = serde_json::from_slice(&client.get("/__processes__").body).unwrap();
    assert!(
        all.as_array()
            .unwrap()
            .iter()
            .any(|process| process["id"] == "desk(1)" && process["events"].is_array())
    );
    // A process is listed once it is initialized, which a response from it proves.
    assert_eq!(client.get("/metrics").status, 200);
    let all: serde_json::Value = serde_json::from_slice(&client.get("/help?format=json").body).unwrap();
    let ids: Vec<_> =
        all["processes"].as_array().unwrap().iter().map(|process| process["id"].as_str().unwrap()).collect();
    assert!(ids.contains(&"desk(1)"));
    assert!(ids.contains(&"metrics"));
    assert!(!ids.contains(&"help"));
    let actual = client.get("/help/desk(1)").text().to_owned();
    assert!(actual.contains("<a href=\"/help/desk(1)/echo/deeper\">"), "{actual:?}");
    let curl = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: x\r\nUser-Agent: curl/8\r\n\r\n");
    let got = client.send(curl("/help/metrics/snapshot")).receive();
    assert_eq!(got.headers["content-type"], "text/x-markdown");
    assert!(got.text().starts_with("### USAGE ###\n>        /metrics/snapshot\n"));
    assert_eq!(client.get("/help/missing").status, 400);
    let all: serde_json::Value = serde_json::from_slice(&client.get("/system/stats.json").body).unwrap();
    assert!(all["mem_total_bytes"].as_f64() > Some(0.0));
    assert_eq!(client.get("/version").text(), "{\"version\":\"1\"}");
    assert_eq!((client.get("/health").status, client.get("/health").text().len()), (200, 0));
}

#[test]
fn the_logs_verbosity_can_be_changed_for_a_limited_time() {
    let (node, _) = node();
    node.clock().pause();
    let mut client = Client::new(&node);
    assert_eq!(client.get("/logging/toggle").text(), "0\n");
    assert_eq!(client.get("/logging/toggle?level=1&duration=5secs").status, 501);
    let (tell, told) = mpsc::channel();
    libprocess::set_log_toggler(move |level| tell.send(level).unwrap());
    for bad in [
        "level=1",
        "duration=5secs",
        "level=-1&duration=5secs",
        "level=x&duration=5secs",
        "level=1&duration=x",
    ] {
        assert_eq!(client.get(&format!("/logging/toggle?{bad}")).status, 400, "{bad}");
    }
    assert_eq!(client.get("/logging/toggle?level=2&duration=5secs").status, 200);
    assert_eq!(told.recv_timeout(SOON), Ok(2));
    for of_page in ["User-Agent: Mozilla/5.0 (X11)", "Origin: http://evil.example"] {
        let change = "GET /logging/toggle?level=1&duration=5secs HTTP/1.1\r\nHost: x";
        let refused = Client::new(&node).send(format!("{change}\r\n{of_page}\r\n\r\n")).receive();
        assert_eq!(refused.status, 403, "{of_page}");
    }
    assert_eq!(client.get("/logging/toggle").text(), "2\n");
    node.clock().advance(Duration::from_secs(5));
    assert_eq!(told.recv_timeout(SOON), Ok(0));
}

/// Serves its own `/health`.
struct CustomHealth;

impl Process for CustomHealth {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.route("/health", |_: &mut CustomHealth, _, _: &mut Context<CustomHealth>| {
            Future::ready(Response::text(StatusCode::OK, "splendid"))
        });
    }
}

#[test]
fn a_delegate_can_replace_the_nodes_health_endpoint() {
    let node = Node::builder().listen("127.0.0.1:0").delegate("proud").start().unwrap();
    let mut client = Client::new(&node);
    assert_eq!(client.get("/health").text(), "");
    node.spawn("proud", CustomHealth).unwrap().dispatch(|_, _| ()).wait(SOON).unwrap();
    assert_eq!(client.get("/health").text(), "splendid");
}
