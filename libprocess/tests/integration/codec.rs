//! A message arrives unchanged or not at all.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

use libprocess::{Message, Undeliverable, codec};
use mesos_testkit::eventually_is;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::support::{Inbox, SOON, http, listening, simulation};

/// Every shape of serde's data model, and every enum representation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Message)]
enum Shape {
    Unit,
    Scalars(bool, char, i8, u64, i64, f32, f64),
    Text(String),
    Address(SocketAddr),
    Json(Value),
    Nothing(Option<()>),
    Optional(Option<Option<Box<Shape>>>),
    List(Vec<Shape>),
    Map(BTreeMap<(u8, String), Shape>),
    Sparse {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fee: Option<u32>,
        amount: u32,
        #[serde(flatten)]
        rest: BTreeMap<String, Shape>,
    },
    Internal(Internal),
    Adjacent(Adjacent),
    Untagged(Untagged),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Internal {
    Quit,
    Say { text: Box<Shape> },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t", content = "c")]
enum Adjacent {
    Pair(u8, Box<Shape>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(i32),
    Wrapped { inner: Box<Shape> },
}

fn shapes() -> impl Strategy<Value = Shape> {
    let json = prop_oneof![
        Just(Value::Null),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from)
    ];
    let json = json.prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..3).prop_map(Value::from),
            btree_map(".{0,3}", inner, 0..3).prop_map(Value::from_iter)
        ]
    });
    let leaves = prop_oneof![
        Just(Shape::Unit),
        Just(Shape::Internal(Internal::Quit)),
        any::<(bool, char, i8, u64, i64, f32, f64)>()
            .prop_map(|(a, b, c, d, e, f, g)| Shape::Scalars(a, b, c, d, e, f, g)),
        any::<String>().prop_map(Shape::Text),
        any::<([u8; 4], u16)>().prop_map(|address| Shape::Address(address.into())),
        any::<bool>().prop_map(|is_some| Shape::Nothing(is_some.then_some(()))),
        any::<i32>().prop_map(|n| Shape::Untagged(Untagged::Number(n))),
        json.prop_map(Shape::Json),
    ];
    leaves.prop_recursive(4, 32, 4, |inner| {
        let boxed = inner.clone().prop_map(Box::new).boxed();
        prop_oneof![
            proptest::option::of(proptest::option::of(boxed.clone())).prop_map(Shape::Optional),
            vec(inner.clone(), 0..4).prop_map(Shape::List),
            btree_map(any::<(u8, String)>(), inner.clone(), 0..3).prop_map(Shape::Map),
            (any::<(Option<u32>, u32)>(), btree_map("[x-z]", inner, 0..3))
                .prop_map(|((fee, amount), rest)| Shape::Sparse { fee, amount, rest }),
            boxed.clone().prop_map(|text| Shape::Internal(Internal::Say { text })),
            boxed.clone().prop_map(|shape| Shape::Adjacent(Adjacent::Pair(7, shape))),
            boxed.prop_map(|inner| Shape::Untagged(Untagged::Wrapped { inner })),
        ]
    })
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::new();
    codec::encode(value, &mut out).unwrap();
    out
}

#[test]
fn random_shapes_arrive_unchanged_locally_remotely_and_in_a_simulation() {
    let (here, there) = (listening(), listening());
    let (inbox, received) = Inbox::<Shape>::spawn(&there);
    proptest!(|(shape in shapes())| {
        for node in [&there, &here] {
            node.send(&inbox, shape.clone());
            prop_assert_eq!(&received.recv_timeout(SOON)?, &shape);
        }
        let (mut sim, [a, b]) = simulation();
        let (inbox, received) = Inbox::<Shape>::new();
        let inbox = sim.spawn(b, "inbox", inbox)?;
        sim.send(a, &inbox, shape.clone());
        sim.run_for(Duration::from_secs(1));
        prop_assert_eq!(received.try_recv()?, shape);
    });
}

proptest! {
    #[test]
    fn the_widest_integers_are_restored(numbers: (u128, i128)) {
        for numbers in [numbers, (u128::MAX, i128::MIN)] {
            prop_assert_eq!(codec::decode::<(u128, i128)>("numbers", &encoded(&numbers))?, numbers);
        }
    }

    #[test]
    fn a_truncated_body_is_rejected(shape in shapes(), end: prop::sample::Index) {
        let body = encoded(&shape);
        prop_assert!(Shape::decode(&body[..end.index(body.len())]).is_err());
    }

    #[test]
    fn a_corrupt_body_decodes_to_a_stable_value_or_fails(shape in shapes(), at: prop::sample::Index, byte in 0x7e_u8..0x92) {
        let mut body = encoded(&shape);
        *at.get_mut(&mut body) = byte;
        if let Ok(decoded) = Shape::decode(&body) {
            prop_assert_eq!(encoded(&Shape::decode(&encoded(&decoded))?), encoded(&decoded));
        }
    }
}

/// Nodes of later versions must read these bytes.
#[test]
fn the_format_is_stable() {
    #[derive(Serialize)]
    struct Point {
        x: i16,
    }
    let bytes = [0x8e, 0x8f, 0x8c, 1, b'x', 0x80, 0xac, 2, 0x90, 0x88, 0x8f, 0x8d, 0, 0x81, 0, 0x90, 0x90];
    assert_eq!(encoded(&(Point { x: 300 }, Some(Point { x: -1 }))), bytes);
}

#[test]
fn fields_can_be_added_and_reordered_but_a_required_one_is_never_made_up() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Old {
        item: String,
        count: u32,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        note: Option<String>,
        count: Option<u64>,
        item: String,
    }
    #[derive(Debug, Deserialize)]
    struct Priced {
        _price: u32,
    }
    let old = encoded(&Old { item: "tea".into(), count: 2 });
    assert_eq!(
        codec::decode::<New>("New", &old).unwrap(),
        New { note: None, count: Some(2), item: "tea".into() }
    );
    assert!(codec::decode::<Priced>("Priced", &old).unwrap_err().reason.contains("_price"));
    assert!(codec::decode::<(u8, u8)>("pair", &encoded(&(1, 2, 3))).is_err(), "a value would be lost");
    assert!(codec::decode::<u8>("byte", &encoded(&256)).is_err(), "the number would change");
    assert!(codec::bincode::decode::<Old>("Old", b"\x03tea").is_err(), "bincode pads nothing either");
}

#[test]
fn a_message_that_cannot_be_encoded_is_counted_and_not_sent() {
    #[derive(Serialize, Deserialize, Message)]
    struct CleanUp(PathBuf);
    let (here, there) = (listening(), listening());
    let (inbox, received) = Inbox::<CleanUp>::spawn(&there);
    here.send(&inbox, CleanUp(std::ffi::OsStr::from_bytes(b"/data/caf\xe9").into()));
    here.send(&inbox, CleanUp("/next".into()));
    assert_eq!(received.recv_timeout(SOON).unwrap().0, PathBuf::from("/next"));
    assert_eq!(here.n_undeliverable(Undeliverable::Unencodable), 1);
}

#[test]
fn deep_nesting_is_refused_by_the_sender_and_by_the_receiver() {
    #[derive(Serialize, Deserialize, Message)]
    #[message(name = "Filter")]
    enum Filter {
        All,
        Not(Box<Filter>),
    }
    let nested = |depth| (0..depth).fold(Filter::All, |filter, _| Filter::Not(Box::new(filter)));
    assert!(Filter::decode(&encoded(&nested(codec::MAX_DEPTH))).is_ok());
    assert!(nested(codec::MAX_DEPTH + 1).encode(&mut Vec::new()).is_err());

    let node = listening();
    let (inbox, _) = Inbox::<Filter>::spawn(&node);
    let post = format!("POST /{}/Filter", inbox.id());
    http(&node, &post, "Libprocess-From: any@127.0.0.1:1\r\n", &b"\x8f\x8a\x03Not".repeat(100_000));
    eventually_is(SOON, "the message to be dropped", 1, || node.n_undeliverable(Undeliverable::Undecodable));
}

mod orders {
    #[derive(serde::Serialize, serde::Deserialize, libprocess::Message)]
    pub(super) struct Delete(pub(super) u64);
}

mod users {
    /// Stands for a crate that re-exports libprocess.
    mod facade {
        pub(super) use libprocess as actors;
    }

    #[derive(serde::Serialize, serde::Deserialize, facade::actors::Message)]
    #[message(crate = facade::actors)]
    pub(super) struct Delete(pub(super) u64);
}

#[test]
fn types_of_one_name_in_two_modules_are_different_messages() {
    let (here, there) = (listening(), listening());
    let (inbox, received) = Inbox::<users::Delete>::spawn(&there);
    there.send(&inbox, orders::Delete(1));
    here.send(&inbox, orders::Delete(2));
    here.send(&inbox, users::Delete(3));
    assert_eq!(received.recv_timeout(SOON).unwrap().0, 3);
    assert_eq!(there.n_undeliverable(Undeliverable::NoHandler), 2);
}
