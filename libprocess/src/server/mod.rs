//! The HTTP server of a node. It passes requests to routes, and links and messages to the transport.

mod accept;
mod admitted;
mod connection;
mod connection_limit;
mod dispatch;
mod framing;
#[cfg(feature = "gzip")]
mod gzip;
mod mount;
mod observation;
mod respond;

pub(crate) use accept::{Port, serve};
pub(crate) use dispatch::answer_in_memory;

/// The decoders for [`crate::fuzzing`].
pub(crate) mod fuzzing {
    use super::framing::Framing;

    pub(crate) fn framing(stream: &[u8], size: usize) -> (usize, usize) {
        let taken = |mut framing: Framing| {
            let mut taken = 0;
            for piece in stream.chunks(size.max(1)) {
                let n = framing.take(piece);
                taken += n;
                if framing == Framing::Done {
                    break;
                }
                assert_eq!(n, piece.len(), "every byte before the end belongs to the request");
            }
            taken
        };
        (taken(Framing::START), taken(Framing::CHUNKED))
    }

    #[cfg(feature = "gzip")]
    pub(crate) fn decoding(input: &[u8], limit: usize) -> (usize, Option<usize>) {
        let values = crate::http::encoding::query(&String::from_utf8_lossy(input)).len();
        (values, super::gzip::gunzip(input, limit).ok().map(|body| body.len()))
    }
}
