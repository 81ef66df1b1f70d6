//! Link framing: each frame is a little-endian `u32` length followed by a bincode value.
//!
//! The same few process IDs and message names recur, and can be longer than the body. Each direction of a
//! connection therefore interns them: a name is sent once, and by number afterwards.

use std::collections::HashMap;
use std::net::SocketAddr;

use bincode::{BorrowDecode, Encode};

use crate::codec::bincode as codec;

/// The largest frame accepted or sent, in bytes, without its length field.
pub(crate) const MAX_FRAME: usize = crate::message::MAX_BYTES;
/// Maximum bytes of a frame for the IDs and the message name.
const MAX_ENVELOPE: usize = 64 << 10;
/// Maximum interned names per connection and direction. At the limit, both sides reset their tables.
const MAX_NAMES: usize = 4096;
/// Longer names are not interned, so that the tables stay small.
const MAX_NUMBERED: usize = 256;

/// One frame.
#[derive(Debug, PartialEq, Encode, BorrowDecode)]
pub(crate) enum Frame<'a> {
    /// Shows that the peer is alive.
    Keepalive,
    /// A message.
    Message(Envelope<'a>),
    /// Asks the peer to report when its process with this ID exits.
    Link(&'a str),
    /// The process with this ID has exited or does not exist, with the encoded reason.
    Exited(&'a str, &'a [u8]),
    /// Resets the table of interned names.
    Forget,
    /// The following messages belong to this epoch. The address is the receiver's, as the sender knows it. See `order`.
    BeginEpoch(SocketAddr, u64),
    /// The sender has moved to another link.
    EndEpoch,
    /// The trace ID and the parent span ID of the next message.
    Trace([u8; 16], u64),
    /// Whether the process behind the proxy with this ID responds.
    Responsive(&'a str, bool),
}

/// A message with its receiver, sender and name.
#[derive(Debug, PartialEq, Encode, BorrowDecode)]
pub(crate) struct Envelope<'a> {
    pub(crate) to: Name<'a>,
    pub(crate) from: Name<'a>,
    /// `None` for the address of the node that sends the frame.
    pub(crate) from_address: Option<SocketAddr>,
    pub(crate) name: Name<'a>,
    pub(crate) body: &'a [u8],
}

/// An id or a message's name.
#[derive(Debug, Clone, Copy, PartialEq, Encode, BorrowDecode)]
pub(crate) enum Name<'a> {
    /// An interned name, by number.
    Known(u32),
    /// A name to intern under the next number.
    New(&'a str),
    /// A name that is not interned.
    Once(&'a str),
}

/// An error from decoding a peer's frames.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("a frame of {0} bytes; at most {MAX_FRAME} are accepted")]
    TooLong(usize),
    #[error("an undecodable frame: {0}")]
    Undecodable(bincode::error::DecodeError),
    #[error("a frame with {0} bytes after its content")]
    LeftOver(usize),
    #[error("an unknown name index {0}")]
    UnknownName(u32),
    #[error("more than {MAX_NAMES} names")]
    TooManyNames,
}

/// A message that does not fit into a frame.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("a message of {0} bytes does not fit into a frame of at most {MAX_FRAME}")]
pub(crate) struct TooLarge(pub(crate) usize);

/// Checks that a message fits into a frame.
pub(crate) fn check_size(to: &str, from: &str, name: &str, body: &[u8]) -> Result<(), TooLarge> {
    let envelope = to.len() + from.len() + name.len() + 64;
    if envelope > MAX_ENVELOPE || body.len() > MAX_FRAME - MAX_ENVELOPE {
        return Err(TooLarge(envelope + body.len()));
    }
    Ok(())
}

/// Appends one frame.
pub(crate) fn append(frame: &Frame<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    codec::append(frame, out);
    let length = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// Returns the total length of the complete frames at the start of `bytes`. Reports an oversized frame only
/// once it is first.
pub(crate) fn whole(bytes: &[u8]) -> Result<usize, FrameError> {
    let mut end = 0;
    while let Some(length) = bytes[end..].first_chunk::<4>() {
        let length = u32::from_le_bytes(*length) as usize;
        if length > MAX_FRAME && end > 0 {
            break;
        }
        if length > MAX_FRAME {
            return Err(FrameError::TooLong(length));
        }
        if bytes.len() - end < 4 + length {
            break;
        }
        end += 4 + length;
    }
    Ok(end)
}

/// Decodes and consumes the next frame of `bytes`, which must contain only complete frames.
pub(crate) fn next<'a>(bytes: &mut &'a [u8]) -> Result<Option<Frame<'a>>, FrameError> {
    let Some((length, rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    let Some((content, rest)) = rest.split_at_checked(length) else { return Ok(None) };
    *bytes = rest;
    let (frame, read) = codec::borrow(content).map_err(FrameError::Undecodable)?;
    if read != content.len() {
        return Err(FrameError::LeftOver(content.len() - read));
    }
    Ok(Some(frame))
}

/// The sender's table of interned names.
pub(crate) struct SentNames {
    numbers: HashMap<Box<str>, u32>,
    texts: Vec<Box<str>>,
    /// A cache of name numbers, indexed by the string's memory address, because the same few names recur. A
    /// hit is verified by comparing the text, because memory may be reused.
    recent: Box<[u32; RECENT]>,
}

const RECENT: usize = 256;

impl Default for SentNames {
    fn default() -> Self {
        SentNames { numbers: HashMap::new(), texts: Vec::new(), recent: Box::new([u32::MAX; RECENT]) }
    }
}

impl SentNames {
    /// Resets the table if it has no room for the names of one more message.
    fn make_room(&mut self, out: &mut Vec<u8>) {
        if self.texts.len() + 3 > MAX_NAMES {
            self.numbers.clear();
            self.texts.clear();
            append(&Frame::Forget, out);
        }
    }

    fn number<'a>(&mut self, text: &'a str) -> Name<'a> {
        let pointer = text.as_ptr() as usize;
        let slot = (pointer >> 3 ^ pointer >> 11) % RECENT;
        let recent = self.recent[slot];
        if self.texts.get(recent as usize).is_some_and(|known| **known == *text) {
            return Name::Known(recent);
        }
        // The reply address of an `ask` is used only once.
        if text.len() > MAX_NUMBERED || text.starts_with(crate::actor::ask::PREFIX) {
            return Name::Once(text);
        }
        if let Some(&number) = self.numbers.get(text) {
            self.recent[slot] = number;
            return Name::Known(number);
        }
        let number = self.texts.len() as u32;
        self.numbers.insert(text.into(), number);
        self.texts.push(text.into());
        self.recent[slot] = number;
        Name::New(text)
    }

    /// Appends a message's frame. On an error, `out` does not change.
    pub(crate) fn append_message(
        &mut self,
        out: &mut Vec<u8>,
        to: &str,
        from: (&str, Option<SocketAddr>),
        name: &str,
        body: &[u8],
    ) -> Result<(), TooLarge> {
        check_size(to, from.0, name, body)?;
        self.make_room(out);
        // Numbered in the order in which the receiver reads them.
        let (to, sender, name) = (self.number(to), self.number(from.0), self.number(name));
        append(&Frame::Message(Envelope { to, from: sender, from_address: from.1, name, body }), out);
        Ok(())
    }
}

/// The receiver's table of interned names, with a value for each.
pub(crate) struct ReceivedNames<T>(Vec<T>);

impl<T> Default for ReceivedNames<T> {
    fn default() -> Self {
        ReceivedNames(Vec::new())
    }
}

impl<T> ReceivedNames<T> {
    pub(crate) fn forget(&mut self) {
        self.0.clear();
    }

    /// Returns a name's number, interning a new name first. Returns `None` for a name that is not interned.
    pub(crate) fn learn(
        &mut self,
        name: Name<'_>,
        new: impl FnOnce(&str) -> T,
    ) -> Result<Option<usize>, FrameError> {
        match name {
            Name::Known(number) if (number as usize) < self.0.len() => Ok(Some(number as usize)),
            Name::Known(number) => Err(FrameError::UnknownName(number)),
            Name::New(_) if self.0.len() >= MAX_NAMES => Err(FrameError::TooManyNames),
            Name::New(text) => {
                self.0.push(new(text));
                Ok(Some(self.0.len() - 1))
            }
            Name::Once(_) => Ok(None),
        }
    }

    pub(crate) fn get_mut(&mut self, number: usize) -> &mut T {
        &mut self.0[number]
    }
}

/// For fuzzing: decodes `stream` as a connection would, `size` bytes at a time, without delivering messages.
/// Returns the number of frames before the end or the first error.
pub(crate) fn read_all(stream: &[u8], size: usize) -> usize {
    let mut received_names: ReceivedNames<()> = ReceivedNames::default();
    let mut bytes = Vec::new();
    let mut n_frames = 0;
    for piece in stream.chunks(size.max(1)) {
        bytes.extend_from_slice(piece);
        loop {
            let end = match whole(&bytes) {
                Ok(0) => break,
                Ok(end) => end,
                Err(_) => return n_frames,
            };
            let mut rest = &bytes[..end];
            while !rest.is_empty() {
                let Ok(Some(frame)) = next(&mut rest) else { return n_frames };
                match frame {
                    Frame::Message(envelope) => {
                        for name in [envelope.to, envelope.from, envelope.name] {
                            if received_names.learn(name, |_| ()).is_err() {
                                return n_frames;
                            }
                        }
                    }
                    Frame::Forget => received_names.forget(),
                    _ => {}
                }
                n_frames += 1;
            }
            bytes.drain(..end);
        }
    }
    n_frames
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Not derived, because bincode's error does not implement `PartialEq`.
    impl PartialEq for FrameError {
        fn eq(&self, other: &FrameError) -> bool {
            format!("{self:?}") == format!("{other:?}")
        }
    }

    fn frames(bytes: &[u8]) -> Result<Vec<Frame<'_>>, FrameError> {
        let mut bytes = &bytes[..whole(bytes)?];
        std::iter::from_fn(|| next(&mut bytes).transpose()).collect()
    }

    #[test]
    fn a_name_is_sent_once() {
        let mut sent_names = SentNames::default();
        let mut out = Vec::new();
        for _ in 0..2 {
            sent_names.append_message(&mut out, "b", ("a", None), "Ping", b"xyz").unwrap();
        }
        let read = frames(&out).unwrap();
        let envelope =
            |to, from, name| Frame::Message(Envelope { to, from, from_address: None, name, body: b"xyz" });
        assert_eq!(read[0], envelope(Name::New("b"), Name::New("a"), Name::New("Ping")));
        assert_eq!(read[1], envelope(Name::Known(0), Name::Known(1), Name::Known(2)));
    }

    /// Links connect nodes of different versions, so after 1.0, changing these bytes requires a new link
    /// protocol version.
    #[test]
    fn frames_have_a_fixed_encoding() {
        let envelope = Envelope {
            to: Name::New("b"),
            from: Name::Known(7),
            from_address: Some(([10, 0, 0, 1], 5050).into()),
            name: Name::Once("Ping"),
            body: b"xyz",
        };
        let all = [
            (Frame::Keepalive, "0100000000"),
            (Frame::Message(envelope), "190000000101016200070100 0a000001fbba13 020450696e670378797a"),
            (Frame::Link("a"), "03000000020161"),
            (Frame::Exited("a", b"x"), "050000000301610178"),
            (Frame::Forget, "0100000004"),
            (Frame::BeginEpoch(([10, 0, 0, 1], 5050).into(), 7), "0a00000005 000a000001fbba13 07"),
            (Frame::EndEpoch, "0100000006"),
            (Frame::Trace([1; 16], 2), "1200000007 01010101010101010101010101010101 02"),
            (Frame::Responsive("a", true), "0400000008 0161 01"),
        ];
        for (frame, written) in all {
            let mut out = Vec::new();
            append(&frame, &mut out);
            let hex: String = out.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex, written.replace(' ', ""));
            assert_eq!(frames(&out), Ok(vec![frame]));
        }
    }

    #[test]
    fn a_message_too_large_for_a_frame_appends_nothing() {
        let mut out = Vec::new();
        let body = vec![0; MAX_FRAME];
        assert!(SentNames::default().append_message(&mut out, "b", ("a", None), "Ping", &body).is_err());
        assert!(out.is_empty());
    }

    #[test]
    fn a_frame_that_is_too_long_is_refused_before_it_arrives() {
        let length = (MAX_FRAME as u32 + 1).to_le_bytes();
        assert_eq!(whole(&length), Err(FrameError::TooLong(MAX_FRAME + 1)));
    }

    #[test]
    fn frames_before_invalid_bytes_are_read() {
        let mut bytes = Vec::new();
        append(&Frame::Keepalive, &mut bytes);
        bytes.extend([0xff; 8]);
        for size in 1..=bytes.len() {
            assert_eq!(read_all(&bytes, size), 1, "in pieces of {size}");
        }
    }

    #[test]
    fn numbering_starts_over_when_it_is_full() {
        let mut sent_names = SentNames::default();
        let mut received_names: ReceivedNames<String> = ReceivedNames::default();
        for n in 0..3 * MAX_NAMES {
            let mut out = Vec::new();
            let to = format!("to({n})");
            sent_names.append_message(&mut out, &to, ("from", None), "Ping", b"").unwrap();
            for frame in frames(&out).unwrap() {
                match frame {
                    Frame::Forget => received_names.forget(),
                    Frame::Message(envelope) => {
                        let number = received_names.learn(envelope.to, str::to_owned).unwrap().unwrap();
                        assert_eq!(*received_names.get_mut(number), to);
                        received_names.learn(envelope.from, str::to_owned).unwrap().unwrap();
                        let number = received_names.learn(envelope.name, str::to_owned).unwrap().unwrap();
                        assert_eq!(received_names.get_mut(number), "Ping");
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    proptest! {
        #[test]
        fn frames_round_trip(
            messages in prop::collection::vec(
                (".{0,300}", "[a-z]{0,4}", any::<Option<(std::net::IpAddr, u16)>>(), "[a-c]", any::<Vec<u8>>()),
                0..20,
            )
        ) {
            let mut sent_names = SentNames::default();
            let mut out = Vec::new();
            for (to, from, address, name, body) in &messages {
                let address = address.map(SocketAddr::from);
                sent_names.append_message(&mut out, to, (from, address), name, body).unwrap();
            }
            prop_assert_eq!(whole(&out), Ok(out.len()));
            let mut received_names: ReceivedNames<String> = ReceivedNames::default();
            let mut text = |name: Name<'_>| match name {
                Name::Once(text) => text.to_owned(),
                _ => {
                    let number = received_names.learn(name, str::to_owned).unwrap().unwrap();
                    received_names.get_mut(number).clone()
                }
            };
            let mut read = Vec::new();
            for frame in frames(&out).unwrap() {
                let Frame::Message(envelope) = frame else { panic!("{frame:?}") };
                let to = text(envelope.to);
                let from = text(envelope.from);
                let address = envelope.from_address.map(|address| (address.ip(), address.port()));
                read.push((to, from, address, text(envelope.name), envelope.body.to_vec()));
            }
            prop_assert_eq!(read, messages);
        }

        #[test]
        fn decoder_never_panics(bytes: Vec<u8>, cut in 0usize..64) {
            prop_assert_eq!(read_all(&bytes, bytes.len()), read_all(&bytes, cut));
            let _ = frames(&bytes);
            // The same bytes as the content of a frame with the right length.
            let mut framed = (bytes.len() as u32).to_le_bytes().to_vec();
            framed.extend(&bytes);
            let _ = frames(&framed);
            framed.truncate(framed.len().saturating_sub(cut + 1));
            prop_assert_eq!(frames(&framed), Ok(vec![]));
        }
    }
}
