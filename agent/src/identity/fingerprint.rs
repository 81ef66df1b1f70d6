//! Tells a work directory from a copy of it.

use std::fs;
use std::os::unix::fs::MetadataExt;

use mesos_checkpoint::Layout;

/// The SMBIOS system UUID. Hypervisors give each VM its own. Only root can read it.
const SYSTEM_UUID: &str = "/sys/class/dmi/id/product_uuid";

/// What survives a reboot but not a copy: an inode number, which changes when files are copied, and the system
/// UUID, which changes when a disk image is cloned. The format is `INODE,UUID`, and an unknown value is empty.
///
/// machine-id(5) is of no use: images include it, and containers regenerate it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Fingerprint(pub(crate) String);

impl Fingerprint {
    /// Creates the checkpoint directory if it is missing. Blocks on I/O.
    pub(crate) fn detect(layout: &Layout) -> Fingerprint {
        // The work directory itself is often the root of a file system, whose inode number is a constant.
        let meta = fs::create_dir_all(layout.meta()).and_then(|()| fs::metadata(layout.meta()));
        let inode = meta.map(|meta| meta.ino().to_string()).unwrap_or_default();
        Fingerprint(format!("{inode},{}", fs::read_to_string(SYSTEM_UUID).unwrap_or_default().trim()))
    }

    /// Returns whether a value that both fingerprints have differs.
    pub(crate) fn contradicts(&self, other: &Fingerprint) -> bool {
        let mut pairs = self.0.split(',').zip(other.0.split(','));
        // Linux 4.17 changed the UUID to lowercase.
        pairs.any(|(a, b)| !a.is_empty() && !b.is_empty() && !a.eq_ignore_ascii_case(b))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_values_are_compared() {
        let contradicts = |text: &str| Fingerprint("7,ab".into()).contradicts(&Fingerprint(text.into()));
        assert_eq!(["8,ab", "7,cd", "8,"].map(contradicts), [true; 3]);
        assert_eq!(["7,AB", "7,", ",ab", ""].map(contradicts), [false; 4]);
    }
}
