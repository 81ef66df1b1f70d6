//! Encodes the full cluster state for `GET_STATE` and `SUBSCRIBE`.
//!
//! Tasks make up most of it. They are not decoded, because their records already hold them nearly in wire
//! format.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use libprocess::http;
use mesos_api::v1::master::response::Type;
use mesos_api::v1::master::{Event, Response, event, response};
use mesos_http::Media;
use mesos_http::json::Object;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use super::{Document, Write, reads};
use crate::cluster::records::task::TaskRecord;
use crate::snapshot::Snapshot;

/// Field numbers of the protobuf fields that are encoded by hand.
mod field {
    pub(crate) const RESPONSE_GET_STATE: u32 = 9;
    pub(crate) const EVENT_SUBSCRIBED: u32 = 2;
    pub(crate) const SUBSCRIBED_GET_STATE: u32 = 1;
    pub(crate) const GET_TASKS: u32 = 1;
    pub(crate) const TASKS: u32 = 2;
    pub(crate) const COMPLETED: u32 = 3;
    pub(crate) const UNREACHABLE: u32 = 5;
}

/// The response to `GET_STATE`.
pub(crate) fn document(media: Media) -> Document {
    fn answer(media: Media, body: Bytes) -> http::Response {
        http::Response::ok().header("Content-Type", media.name()).body(body)
    }
    match media {
        Media::Json => Document {
            name: "GET_STATE",
            write: Write::Whole(|seen| response(seen, Media::Json)),
            answer: |_, body| answer(Media::Json, body),
        },
        Media::Protobuf => Document {
            name: "GET_STATE in protobuf",
            write: Write::Whole(|seen| response(seen, Media::Protobuf)),
            answer: |_, body| answer(Media::Protobuf, body),
        },
    }
}

fn response(seen: &Snapshot, media: Media) -> Bytes {
    if media == Media::Protobuf {
        return protobuf(seen, |length| {
            let mut head =
                Response { r#type: Some(Type::GetState.into()), ..Response::default() }.encode_to_vec();
            begin(field::RESPONSE_GET_STATE, length, &mut head);
            head
        });
    }
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    object.field("type", Type::GetState.as_str_name());
    json(seen, object.object("get_state"));
    object.end();
    out.into()
}

/// The `SUBSCRIBED` event, the first of a subscription.
pub(crate) fn subscribed(seen: &Snapshot, heartbeat_secs: f64, media: Media) -> Bytes {
    let kind = event::Type::Subscribed;
    if media == Media::Protobuf {
        return protobuf(seen, |length| {
            let interval =
                event::Subscribed { heartbeat_interval_seconds: Some(heartbeat_secs), ..Default::default() };
            let mut content = interval.encode_to_vec();
            begin(field::SUBSCRIBED_GET_STATE, length, &mut content);
            let mut head = Event { r#type: Some(kind.into()), ..Event::default() }.encode_to_vec();
            begin(field::EVENT_SUBSCRIBED, content.len() + length, &mut head);
            head.extend(content);
            head
        });
    }
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    object.field("type", kind.as_str_name());
    let mut content = object.object("subscribed");
    json(seen, content.object("get_state"));
    content.serialize("heartbeat_interval_seconds", &heartbeat_secs);
    content.end();
    object.end();
    out.into()
}

type Tasks<'a> = Box<dyn Iterator<Item = &'a Arc<TaskRecord>> + 'a>;

/// The active, unreachable and completed tasks.
fn tasks(seen: &Snapshot) -> [Tasks<'_>; 3] {
    let frameworks = || seen.frameworks.values().chain(&seen.completed);
    [
        Box::new(frameworks().flat_map(|it| it.tasks.values())),
        Box::new(frameworks().flat_map(|it| it.unreachable_tasks.iter())),
        Box::new(frameworks().flat_map(|it| it.completed_tasks.iter())),
    ]
}

fn json(seen: &Snapshot, mut object: Object<'_>) {
    let mut lists = object.object("get_tasks");
    let [running, unreachable, completed] = tasks(seen);
    for (name, tasks) in
        [("tasks", running), ("unreachable_tasks", unreachable), ("completed_tasks", completed)]
    {
        let mut list = lists.array(name);
        tasks.for_each(|task| list.raw(task.v1_json()));
        list.end();
    }
    lists.end();
    object.serialize("get_executors", &reads::executors(seen));
    object.serialize("get_frameworks", &reads::frameworks(seen));
    object.serialize("get_agents", &reads::agents(seen));
    object.end();
}

/// Bytes reserved for the header in front of the tasks. The header is written last, because it contains their
/// length.
const HEAD: usize = 64;

/// Encodes a `GetState`, prefixed with the header that `head` builds from its length.
fn protobuf(seen: &Snapshot, head: impl FnOnce(usize) -> Vec<u8>) -> Bytes {
    let [running, unreachable, completed] = tasks(seen);
    let mut out = vec![0; HEAD];
    let n_tasks = thread::scope(|scope| {
        // Encoding the agents takes about as long as encoding all tasks, so do both in parallel.
        let beside = thread::Builder::new().spawn_scoped(scope, || others(seen));
        for (number, tasks) in
            [(field::TASKS, running), (field::COMPLETED, completed), (field::UNREACHABLE, unreachable)]
        {
            for task in tasks {
                encode_key(number, WireType::LengthDelimited, &mut out);
                task.encode(&mut out);
            }
        }
        let length = out.len() - HEAD;
        out.extend(match beside {
            Ok(beside) => beside.join().unwrap_or_else(|panic| resume_unwind(panic)),
            Err(_) => others(seen),
        });
        length
    });
    let mut tasks = Vec::new();
    begin(field::GET_TASKS, n_tasks, &mut tasks);
    let mut head = head(tasks.len() + out.len() - HEAD);
    head.extend(tasks);
    let start = HEAD - head.len();
    out[start..HEAD].copy_from_slice(&head);
    Bytes::from(out).slice(start..)
}

/// Encodes everything except the tasks.
fn others(seen: &Snapshot) -> Vec<u8> {
    let others = response::GetState {
        get_tasks: None,
        get_executors: Some(reads::executors(seen)),
        get_frameworks: Some(reads::frameworks(seen)),
        get_agents: Some(reads::agents(seen)),
    };
    others.encode_to_vec()
}

/// Writes the key and the length prefix of an embedded message.
fn begin(number: u32, length: usize, out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::small_snapshot;

    #[test]
    fn the_fast_encoders_match_the_generated_ones() {
        let seen = small_snapshot();
        let expected = reads::state(&seen);
        assert_eq!(expected.get_tasks.as_ref().unwrap().tasks.len(), 4);
        let response =
            Response { r#type: Some(Type::GetState.into()), get_state: Some(expected), ..Default::default() };
        let written = super::response(&seen, Media::Protobuf);
        assert_eq!(mesos_api::wire::decode::<Response>(&written).unwrap(), response);
        assert_eq!(value(&super::response(&seen, Media::Json)), mesos_api::json::to_value(&response));

        let event = Event {
            r#type: Some(event::Type::Subscribed.into()),
            subscribed: Some(event::Subscribed {
                get_state: response.get_state,
                heartbeat_interval_seconds: Some(15.0),
            }),
            ..Default::default()
        };
        let written = subscribed(&seen, 15.0, Media::Protobuf);
        assert_eq!(mesos_api::wire::decode::<Event>(&written).unwrap(), event);
        assert_eq!(value(&subscribed(&seen, 15.0, Media::Json)), mesos_api::json::to_value(&event));
    }

    fn value(json: &[u8]) -> serde_json::Value {
        serde_json::from_slice(json).unwrap()
    }
}
