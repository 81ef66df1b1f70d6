//! The hashes by which layers are named and checked.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use ring::digest::{Context as Hash, Digest, SHA256};

/// How much of its hash names a layer. Whole ones would not fit into the options of a mount.
pub(super) const NAME_LENGTH: usize = 24;

/// The name of the layer with this digest.
pub(super) fn name_of(digest: &str) -> Option<&str> {
    let hash = digest.strip_prefix("sha256:")?;
    hash.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| hash.get(..NAME_LENGTH))?
}

/// The SHA-256 of a file, as hexadecimal digits.
pub(super) fn hash(file: &Path) -> io::Result<String> {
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

pub(super) fn hash_of(bytes: &[u8]) -> String {
    digits(ring::digest::digest(&SHA256, bytes))
}

pub(super) fn digits(digest: Digest) -> String {
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
