//! Several requests or replies in one message, so that a transfer costs few round trips.
//!
//! ```text
//! "batch:"  length of the head (u32, big-endian)  head (JSON)  the data of each item
//! ```

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::protocol::{Data, Operation, Reply, Request};

/// The media type of an encoded batch.
pub const BATCH_MEDIA_TYPE: &str = "application/octet-stream";
/// The most items in a batch.
pub const BATCH_ITEMS_MAX: usize = 1024;
/// A batch ends with the item at which its data reaches this many bytes.
pub const BATCH_BYTES: usize = 4 << 20;

const PREFIX: &[u8] = b"batch:";
/// Enough for full lists of names in a few replies.
const HEAD_BYTES_MAX: usize = 2 << 20;

/// A [`Request`] or a [`Reply`].
pub trait Item: Serialize + DeserializeOwned {
    /// Returns the item without its data, and that data.
    fn split(&self) -> (Self, &[u8]);

    /// Returns where the data goes, if the item has any.
    fn data_mut(&mut self) -> Option<&mut Data>;
}

impl Item for Request {
    fn split(&self) -> (Request, &[u8]) {
        let (operation, data): (_, &[u8]) = match &self.operation {
            Operation::PutChunk(data) => (Operation::PutChunk(Data::default()), &data.0),
            Operation::PutRecord(name, data) => {
                (Operation::PutRecord(name.clone(), Data::default()), &data.0)
            }
            other => (other.clone(), &[]),
        };
        (Request { shipment: self.shipment, role: self.role.clone(), operation }, data)
    }

    fn data_mut(&mut self) -> Option<&mut Data> {
        match &mut self.operation {
            Operation::PutChunk(data) | Operation::PutRecord(_, data) => Some(data),
            _ => None,
        }
    }
}

impl Item for Reply {
    fn split(&self) -> (Reply, &[u8]) {
        match self {
            Reply::Data(data) => (Reply::Data(Data::default()), &data.0),
            other => (other.clone(), &[]),
        }
    }

    fn data_mut(&mut self) -> Option<&mut Data> {
        match self {
            Reply::Data(data) => Some(data),
            _ => None,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Head<T> {
    number: u64,
    /// Each item with the length of its data.
    items: Vec<(T, usize)>,
}

/// Requests, which the masters perform in any order, or the replies to the first of them.
#[derive(Debug, PartialEq)]
pub struct Batch<T> {
    /// Replies have the number of their requests.
    pub number: u64,
    /// At most [`BATCH_ITEMS_MAX`].
    pub items: Vec<T>,
}

impl<T: Item> Batch<T> {
    /// Returns the message with these items.
    pub fn encode(number: u64, items: &[T]) -> Vec<u8> {
        Self::encode_after(&[], number, items)
    }

    /// Returns `envelope` followed by the message. This saves a second copy of the data.
    pub fn encode_after(envelope: &[u8], number: u64, items: &[T]) -> Vec<u8> {
        let mut head = Head { number, items: Vec::new() };
        let mut data = Vec::new();
        for item in items {
            let (bare, bytes) = item.split();
            head.items.push((bare, bytes.len()));
            data.push(bytes);
        }
        let head = serde_json::to_vec(&head).expect("requests and replies have no maps");
        let length = (head.len() as u32).to_be_bytes();
        let mut parts = vec![envelope, PREFIX, &length, &head];
        parts.extend(data);
        parts.concat()
    }

    /// Copies the data. Returns `None` for any other message.
    pub fn decode(message: &[u8]) -> Option<Batch<T>> {
        Self::decode_with(message, Bytes::copy_from_slice)
    }

    /// As [`Batch::decode`], but the data of the items shares the memory of `message`.
    pub fn decode_shared(message: &Bytes) -> Option<Batch<T>> {
        Self::decode_with(message, |data| message.slice_ref(data))
    }

    fn decode_with(message: &[u8], own: impl Fn(&[u8]) -> Bytes) -> Option<Batch<T>> {
        let (length, rest) = message.strip_prefix(PREFIX)?.split_first_chunk()?;
        let (head, mut rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        if head.len() > HEAD_BYTES_MAX || rest.len() > 2 * BATCH_BYTES {
            return None;
        }
        let head: Head<T> = serde_json::from_slice(head).ok()?;
        if head.items.len() > BATCH_ITEMS_MAX {
            return None;
        }
        let mut items = Vec::new();
        for (mut item, length) in head.items {
            let bytes = rest.split_off(..length)?;
            if let Some(data) = item.data_mut() {
                *data = Data(own(bytes));
            }
            items.push(item);
        }
        Some(Batch { number: head.number, items })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_keeps_its_data_and_a_truncated_one_is_refused() {
        let items =
            vec![Reply::Data(Data::from(vec![0, 255])), Reply::Missing, Reply::Data(Data::from(vec![7]))];
        let message = Batch::encode(3, &items);
        assert_eq!(Batch::<Reply>::decode_shared(&message.clone().into()), Batch::decode(&message));
        assert_eq!(Batch::decode(&message), Some(Batch { number: 3, items }));
        for length in 0..message.len() {
            assert_eq!(Batch::<Reply>::decode(&message[..length]), None);
        }
    }
}
