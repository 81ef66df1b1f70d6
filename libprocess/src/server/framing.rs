//! Finds request boundaries in a byte stream (RFC 9112, sections 6 and 7).
//!
//! The HTTP parser reads ahead: it decodes pipelined requests while one is being served, and then applies the
//! latest request's `HEAD` or `Connection: close` to the current response. It is therefore fed one request at
//! a time, using the boundaries found here. Validation is left to the parser.

/// The part of a request that the next bytes belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// A request's head.
    Head {
        /// Whether a non-empty line was seen. Empty lines before a request are ignored.
        begun: bool,
        /// Whether only carriage returns were seen since the last line feed.
        at_line_start: bool,
    },
    /// A body with this many bytes left.
    Length(u64),
    /// A chunked body.
    Chunked(Chunked),
    /// The request is complete.
    Done,
    /// A WebSocket: all further bytes belong to it.
    Socket,
}

/// The part of a chunked body that the next byte belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Chunked {
    /// The line with a chunk's size. Text after a `;` is ignored.
    Size { size: u64, extension: bool },
    /// Chunk data with this many bytes left, including the trailing CRLF.
    Data(u64),
    /// The trailer section after the last chunk, terminated by an empty line.
    Trailer { at_line_start: bool },
}

impl Framing {
    /// The state before a request.
    pub(crate) const START: Framing = Framing::Head { begun: false, at_line_start: true };
    /// The state before a chunked body.
    pub(crate) const CHUNKED: Framing = Framing::Chunked(Chunked::Size { size: 0, extension: false });

    /// Consumes `bytes` up to the end of the current head or body, and returns the number consumed. At that
    /// end, the state becomes `Done`.
    pub(crate) fn take(&mut self, bytes: &[u8]) -> usize {
        match self {
            Framing::Head { begun, at_line_start } => {
                let mut rest = bytes;
                while let Some(end) = rest.iter().position(|&byte| byte == b'\n') {
                    let line = &rest[..end];
                    rest = &rest[end + 1..];
                    let empty = *at_line_start && is_empty(line);
                    *at_line_start = true;
                    if !empty {
                        *begun = true;
                    } else if *begun {
                        *self = Framing::Done;
                        return bytes.len() - rest.len();
                    }
                }
                if !is_empty(rest) {
                    *at_line_start = false;
                }
                bytes.len()
            }
            Framing::Length(left) => {
                let taken = bytes.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= taken as u64;
                if *left == 0 {
                    *self = Framing::Done;
                }
                taken
            }
            Framing::Chunked(chunked) => {
                let (taken, done) = chunked.take(bytes);
                if done {
                    *self = Framing::Done;
                }
                taken
            }
            Framing::Done => 0,
            Framing::Socket => bytes.len(),
        }
    }
}

/// Repeated carriage returns are ignored, so that the result does not depend on how the bytes are split. The parser
/// refuses them.
fn is_empty(line: &[u8]) -> bool {
    line.iter().all(|&byte| byte == b'\r')
}

impl Chunked {
    fn take(&mut self, bytes: &[u8]) -> (usize, bool) {
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            match self {
                Chunked::Size { size, extension } => {
                    at += 1;
                    match byte {
                        b'\n' if *size == 0 => *self = Chunked::Trailer { at_line_start: true },
                        b'\n' => *self = Chunked::Data(size.saturating_add(2)),
                        b';' => *extension = true,
                        _ if *extension => {}
                        _ => {
                            if let Some(digit) = char::from(byte).to_digit(16) {
                                *size = size.saturating_mul(16).saturating_add(u64::from(digit));
                            }
                        }
                    }
                }
                Chunked::Data(left) => {
                    let taken = (bytes.len() - at).min(usize::try_from(*left).unwrap_or(usize::MAX));
                    at += taken;
                    *left -= taken as u64;
                    if *left == 0 {
                        *self = Chunked::Size { size: 0, extension: false };
                    }
                }
                Chunked::Trailer { at_line_start } => {
                    at += 1;
                    match byte {
                        b'\n' if *at_line_start => return (at, true),
                        b'\n' => *at_line_start = true,
                        b'\r' if *at_line_start => {}
                        _ => *at_line_start = false,
                    }
                }
            }
        }
        (at, false)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns how many of `bytes` are consumed when fed `piece` bytes at a time.
    fn taken(mut framing: Framing, bytes: &[u8], piece: usize) -> (usize, Framing) {
        let mut total = 0;
        for piece in bytes.chunks(piece) {
            let taken = framing.take(piece);
            total += taken;
            if taken < piece.len() {
                break;
            }
        }
        (total, framing)
    }

    #[test]
    fn a_head_ends_with_an_empty_line_for_every_kind_of_line_end() {
        for head in [
            "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
            "GET / HTTP/1.1\nHost: x\n\n",
            "\r\n\r\nGET / HTTP/1.1\r\n\r\n",
            "GET / HTTP/1.1\n\r\r\n",
        ] {
            for piece in 1..=head.len() + 3 {
                let bytes = format!("{head}GET");
                assert_eq!(
                    taken(Framing::START, bytes.as_bytes(), piece),
                    (head.len(), Framing::Done),
                    "{head:?}"
                );
            }
        }
    }

    #[test]
    fn a_chunked_body_ends_after_its_trailer() {
        for body in [
            "0\r\n\r\n",
            "3\r\nabc\r\n0\r\n\r\n",
            "A;name=\"0\"\r\n0\r\n\r\n0\r\n\r\n\r\n0\r\n\r\n",
            "3\r\nabc\r\n0\r\nX: y\r\n\r\n",
        ] {
            for piece in 1..=body.len() + 3 {
                let bytes = format!("{body}GET");
                let (n, framing) = taken(Framing::CHUNKED, bytes.as_bytes(), piece);
                assert_eq!((n, framing), (body.len(), Framing::Done), "{body:?} by {piece}");
            }
        }
    }

    proptest! {
        /// The result does not depend on how the bytes are split.
        #[test]
        fn framing_is_independent_of_read_boundaries(
            bytes in prop::collection::vec(prop::sample::select(b"\r\n0a;:fx ".to_vec()), 0..200),
            piece in 1usize..20,
            start in prop::sample::select(vec![Framing::START, Framing::CHUNKED, Framing::Length(50)]),
        ) {
            let whole = taken(start, &bytes, bytes.len().max(1));
            prop_assert_eq!(taken(start, &bytes, piece), whole);
        }
    }
}
