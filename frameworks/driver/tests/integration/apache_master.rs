//! The scheduler driver with an emulated Apache Mesos master, which uses plain HTTP messages.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use libprocess::{Message, Node, Upid};
use mesos_api::internal::FrameworkRegisteredMessage;
use mesos_api::v1::{FrameworkId, FrameworkInfo, MasterInfo, Offer};
use mesos_driver::{Scheduler, SchedulerCalls, SchedulerDriver};

const SOON: Duration = Duration::from_secs(20);

struct Recorder(mpsc::Sender<&'static str>);

impl Scheduler for Recorder {
    fn registered(&mut self, _: &mut SchedulerCalls<'_, Self>, _: &FrameworkId, _: &MasterInfo) {
        let _ = self.0.send("registered");
    }
    fn reregistered(&mut self, _: &mut SchedulerCalls<'_, Self>, _: &MasterInfo) {
        let _ = self.0.send("reregistered");
    }
    fn disconnected(&mut self, _: &mut SchedulerCalls<'_, Self>) {
        let _ = self.0.send("disconnected");
    }
    fn resource_offers(&mut self, _: &mut SchedulerCalls<'_, Self>, _: Vec<Offer>) {}
}

/// Reads the head of a request.
fn head(stream: &mut TcpStream) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).ok()?;
        head.push(byte[0]);
    }
    String::from_utf8(head).ok()
}

/// Waits for the driver's call and registers it over a new connection. Returns the connection of the call.
fn register(listener: &TcpListener, master: &str) -> TcpStream {
    loop {
        let (mut stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        let Some(request) = head(&mut stream) else { continue };
        if !request.starts_with("POST /master/mesos.scheduler.Call ") {
            // The driver asks for features that an Apache master does not have.
            let _ = stream.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n");
            continue;
        }
        let from = request.lines().find_map(|line| line.strip_prefix("Libprocess-From: ")).unwrap();
        let driver: Upid = from.parse().unwrap();
        let mut body = Vec::new();
        FrameworkRegisteredMessage { framework_id: "f".into(), ..Default::default() }
            .encode(&mut body)
            .unwrap();
        let name = FrameworkRegisteredMessage::name();
        let answer = format!(
            "POST /{}/{name} HTTP/1.1\r\nHost: x\r\nLibprocess-From: {master}\r\nContent-Length: {}\r\n\r\n",
            driver.id(),
            body.len()
        );
        // Before it answers, the driver may ask the sender's node for its features again.
        let listener = listener.try_clone().unwrap();
        let answered = Arc::new(AtomicBool::new(false));
        let over = answered.clone();
        let asked = std::thread::spawn(move || {
            listener.set_nonblocking(true).unwrap();
            while !over.load(Ordering::SeqCst) {
                if let Ok((mut stream, _)) = listener.accept() {
                    stream.set_nonblocking(false).unwrap();
                    let _ = head(&mut stream);
                    let _ = stream.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n");
                }
                std::thread::sleep(Duration::from_millis(5));
            }
            listener.set_nonblocking(false).unwrap();
        });
        let mut back = TcpStream::connect(driver.address()).unwrap();
        back.set_read_timeout(Some(SOON)).unwrap();
        back.write_all(&[answer.as_bytes(), &body].concat()).unwrap();
        assert!(head(&mut back).unwrap().starts_with("HTTP/1.1 202 "));
        answered.store(true, Ordering::SeqCst);
        asked.join().unwrap();
        return stream;
    }
}

#[test]
fn the_driver_reregisters_with_a_lost_apache_master() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let master = format!("master@{}", listener.local_addr().unwrap());
    let node = Node::builder().listen("127.0.0.1:0").start().unwrap();
    let (sender, events) = mpsc::channel();
    let framework = FrameworkInfo { user: "root".into(), name: "f".into(), ..Default::default() };
    let driver =
        SchedulerDriver::start(&node, Recorder(sender), framework, master.parse::<Upid>().unwrap()).unwrap();
    let connection = register(&listener, &master);
    assert_eq!(events.recv_timeout(SOON), Ok("registered"));
    drop(connection);
    assert_eq!(events.recv_timeout(SOON), Ok("disconnected"));
    let _connection = register(&listener, &master);
    assert_eq!(events.recv_timeout(SOON), Ok("reregistered"));
    driver.stop(true);
}
