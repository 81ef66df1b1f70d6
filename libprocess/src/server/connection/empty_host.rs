//! Fills in the empty `Host` header with which older versions of Apache Mesos send their messages. The HTTP parser refuses it.

const EMPTY: &[u8] = b"\nHost: \r";

/// Scans the heads of a connection, however they are split.
#[derive(Default)]
pub(super) struct EmptyHost {
    n_matched: usize,
}

impl EmptyHost {
    /// The value takes the place of the carriage return, which a line does not need (RFC 9112, section 2.2).
    pub(super) fn fill(&mut self, head: &mut [u8]) {
        for byte in head {
            self.n_matched =
                if *byte == EMPTY[self.n_matched] { self.n_matched + 1 } else { usize::from(*byte == b'\n') };
            if self.n_matched == EMPTY.len() {
                (*byte, self.n_matched) = (b'-', 0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_host_gets_a_value() {
        let head =
            |host| format!("POST / HTTP/1.1\r\nX-Host: \r\nHost: a\r\nHost: {host}\n\r\n").into_bytes();
        for piece in 1..head("\r").len() {
            let (mut bytes, mut scan) = (head("\r"), EmptyHost::default());
            bytes.chunks_mut(piece).for_each(|it| scan.fill(it));
            assert_eq!(bytes, head("-"), "in pieces of {piece}");
        }
    }
}
