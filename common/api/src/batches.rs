//! Sends the status updates or acknowledgements that are ready together as one message, between an agent and its master.
//!
//! Nothing ever waits for a batch to fill. A batch of one is sent as Apache Mesos's plain message.
//!
//! An agent batches the updates that one write has checkpointed, and a master the acknowledgements in its
//! mailbox. The updates of frameworks that do not checkpoint go singly, as does everything for Apache's
//! daemons.

use libprocess::{Context, Message, Process, Upid};

/// The encoded size that a batch does not exceed. A larger message is sent alone.
const BYTES_MAX: usize = 256 << 10;

/// Sends `messages` in order, in as few batches as possible. `batch` wraps several of them.
pub fn send<M: Message + prost::Message, B: Message, P: Process>(
    to: &Upid,
    messages: Vec<M>,
    batch: impl Fn(Vec<M>) -> B,
    ctx: &mut Context<P>,
) {
    for messages in split(messages, prost::Message::encoded_len) {
        match <[M; 1]>::try_from(messages) {
            Ok([message]) => ctx.send(to, message),
            Err(messages) => ctx.send(to, batch(messages)),
        }
    }
}

fn split<M>(messages: Vec<M>, size: impl Fn(&M) -> usize) -> Vec<Vec<M>> {
    let (mut batches, mut n_bytes) = (Vec::<Vec<M>>::new(), 0);
    for message in messages {
        let size = size(&message);
        n_bytes += size;
        match batches.last_mut() {
            Some(batch) if n_bytes <= BYTES_MAX => batch.push(message),
            _ => {
                batches.push(vec![message]);
                n_bytes = size;
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_keep_the_order_and_a_large_message_goes_alone() {
        let batches = split(vec![1, 2, 300, 3, 200, 100], |kilobytes| kilobytes << 10);
        assert_eq!(batches, [vec![1, 2], vec![300], vec![3, 200], vec![100]]);
        assert!(split(Vec::<usize>::new(), |it| *it).is_empty());
    }
}
