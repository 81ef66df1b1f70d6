//! ZooKeeper's Jute encoding: integers are big-endian, and strings and lists are length-prefixed.

/// Serializes the fields of a request in order.
#[derive(Default)]
pub(super) struct Writer(Vec<u8>);

impl Writer {
    pub(super) fn int(mut self, value: i32) -> Writer {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(super) fn long(mut self, value: i64) -> Writer {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(super) fn bool(mut self, value: bool) -> Writer {
        self.0.push(value.into());
        self
    }

    pub(super) fn bytes(self, value: &[u8]) -> Writer {
        let mut this = self.int(i32::try_from(value.len()).unwrap_or(i32::MAX));
        this.0.extend(value);
        this
    }

    /// Returns the message with its length prefix.
    pub(super) fn framed(self) -> Vec<u8> {
        Writer::default().bytes(&self.0).0
    }
}

/// Deserializes the fields of a response. Each method returns `None` if the input is truncated.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl Reader<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    pub(super) fn int(&mut self) -> Option<i32> {
        self.array().map(i32::from_be_bytes)
    }

    pub(super) fn long(&mut self) -> Option<i64> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a buffer. A null buffer (negative length) is returned as empty.
    pub(super) fn bytes(&mut self) -> Option<Vec<u8>> {
        let length = usize::try_from(self.int()?).unwrap_or(0);
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes.to_vec())
    }

    pub(super) fn text(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?).ok()
    }

    pub(super) fn texts(&mut self) -> Option<Vec<String>> {
        let length = self.int()?;
        (0..length).map(|_| self.text()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        let message =
            Writer::default().int(-2).long(1 << 40).bytes(b"/mesos").int(2).bytes(b"a").bytes(b"b").framed();
        let mut reader = Reader(&message);
        assert_eq!(reader.int(), Some(i32::try_from(message.len() - 4).unwrap()));
        assert_eq!(
            (reader.int(), reader.long(), reader.text()),
            (Some(-2), Some(1 << 40), Some("/mesos".into()))
        );
        assert_eq!(reader.texts(), Some(vec!["a".into(), "b".into()]));
        assert_eq!(reader.int(), None);
    }

    #[test]
    fn truncated_input_is_an_error() {
        let endless = Writer::default().int(i32::MAX).framed();
        assert_eq!(Reader(&endless[4..]).texts(), None);
        assert_eq!(Reader(&endless[4..]).bytes(), None);
    }
}
