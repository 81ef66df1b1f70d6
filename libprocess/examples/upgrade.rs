//! A rolling upgrade of two communicating nodes: `cargo run -p libprocess --example upgrade`.
//!
//! Version 2 of the program adds a field to its message. During the upgrade, an old and a new node decode
//! each other's frames.

use std::error::Error;
use std::sync::mpsc;
use std::time::Duration;

use libprocess::{Context, Message, Node, Process, Upid};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, Message)]
#[message(name = "shop.Order")]
struct OldOrder {
    item: String,
}

/// Keeps the wire name, and adds an optional field.
#[derive(Serialize, Deserialize, Message)]
#[message(name = "shop.Order")]
struct NewOrder {
    item: String,
    /// `None` from an old node.
    count: Option<u32>,
}

#[derive(Clone, Copy, Debug)]
enum Version {
    Old,
    New,
}

/// Resends its order periodically, because messages are lost while the other node restarts.
struct Shop {
    version: Version,
    other: Upid,
    received: mpsc::Sender<String>,
}

impl Shop {
    fn order(&mut self, ctx: &mut Context<Self>) {
        let item = format!("tea from {:?}", self.version);
        match self.version {
            Version::Old => ctx.send(&self.other, OldOrder { item }),
            Version::New => ctx.send(&self.other, NewOrder { item, count: Some(2) }),
        }
        ctx.delay(Duration::from_millis(20), Self::order);
    }

    fn old_order(&mut self, order: OldOrder, _: &mut Context<Self>) {
        let _ = self.received.send(format!("Old reads: {}", order.item));
    }

    fn new_order(&mut self, order: NewOrder, _: &mut Context<Self>) {
        let _ = self.received.send(format!("New reads: {}, count {:?}", order.item, order.count));
    }
}

impl Process for Shop {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        match self.version {
            Version::Old => ctx.install(Self::old_order),
            Version::New => ctx.install(Self::new_order),
        }
        self.order(ctx);
    }
}

const TIMEOUT: Duration = Duration::from_secs(30);

fn main() -> Result<(), Box<dyn Error>> {
    let (received, orders) = mpsc::channel();
    let start = |address: String| Node::builder().listen(address).start();
    let open = |node: &Node, version, other: &Node| -> Result<_, Box<dyn Error>> {
        let other = format!("shop@{}", other.address()).parse()?;
        Ok(node.spawn("shop", Shop { version, other, received: received.clone() })?)
    };
    let upgrade = |node: Node, other: &Node| -> Result<Node, Box<dyn Error>> {
        node.shutdown().wait(TIMEOUT)?;
        let node = start(node.address().to_string())?;
        open(&node, Version::New, other)?;
        Ok(node)
    };
    let expect = |wanted: &str| -> Result<(), Box<dyn Error>> {
        while orders.recv_timeout(TIMEOUT)? != wanted {}
        println!("  {wanted}");
        Ok(())
    };

    println!("both nodes are old");
    let (first, second) = (start("127.0.0.1:0".into())?, start("127.0.0.1:0".into())?);
    open(&first, Version::Old, &second)?;
    open(&second, Version::Old, &first)?;
    expect("Old reads: tea from Old")?;

    println!("the first node is upgraded");
    let first = upgrade(first, &second)?;
    expect("New reads: tea from Old, count None")?;
    expect("Old reads: tea from New")?;

    println!("the second node is upgraded");
    let _second = upgrade(second, &first)?;
    expect("New reads: tea from New, count Some(2)")
}

#[test]
fn old_and_new_nodes_read_the_orders_of_each_other() {
    assert_eq!(main().map_err(|error| error.to_string()), Ok(()));
}
