//! The SHA-256 digests that name and verify image layers and fetched files.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use ring::digest::{Context as Hash, Digest, SHA256};

/// The number of hex digits in a layer's name. Full digests would not fit in the overlayfs mount options.
pub(crate) const NAME_LENGTH: usize = 24;

/// Returns whether a digest has the form `sha256:HEX`.
pub(crate) fn is_sha256(digest: &str) -> bool {
    digest
        .strip_prefix("sha256:")
        .is_some_and(|hex| hex.len() == 64 && hex.bytes().all(|it| it.is_ascii_hexdigit()))
}

/// Returns the SHA-256 of a file in hex.
pub(crate) fn hash(file: &Path) -> io::Result<String> {
    let mut file = File::open(file)?;
    let (mut hash, mut piece) = (Hash::new(&SHA256), vec![0; 1 << 20]);
    loop {
        match file.read(&mut piece)? {
            0 => break,
            n => hash.update(&piece[..n]),
        }
    }
    Ok(digits(hash.finish()))
}

pub(crate) fn hash_of(bytes: &[u8]) -> String {
    digits(ring::digest::digest(&SHA256, bytes))
}

pub(crate) fn digits(digest: Digest) -> String {
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
