//! The input file, which an executor on another machine may or may not have.

use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The number of bytes that are hashed at each end of the file.
const HASHED_BYTES: u64 = 4096;

/// The path of a file, and what distinguishes it from a different file with the same path.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Input {
    /// Absolute, because executors have another working directory. Unlike a `PathBuf`, it can be encoded if it is not UTF-8.
    path: std::ffi::OsString,
    pub(crate) length: u64,
    hash: u64,
}

impl Input {
    pub(crate) fn new(path: &Path) -> io::Result<Input> {
        let (length, hash) = fingerprint(&mut File::open(path)?)?;
        Ok(Input { path: path.canonicalize()?.into(), length, hash })
    }

    /// Opens the file. Fails if it is not the file that `new` saw.
    pub(crate) fn open(&self) -> io::Result<File> {
        let mut file = File::open(&self.path)?;
        let is_same = fingerprint(&mut file)? == (self.length, self.hash);
        is_same.then_some(file).ok_or_else(|| io::Error::other("the file has changed"))
    }
}

fn fingerprint(file: &mut File) -> io::Result<(u64, u64)> {
    let (length, mut ends) = (file.metadata()?.len(), Vec::new());
    for start in [0, length.saturating_sub(HASHED_BYTES)] {
        file.seek(SeekFrom::Start(start))?;
        file.take(HASHED_BYTES).read_to_end(&mut ends)?;
    }
    let mut hasher = DefaultHasher::new();
    hasher.write(&ends);
    Ok((length, hasher.finish()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_different_file_at_the_same_path_is_not_opened() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "1,0,-1\n").unwrap();
        let input = Input::new(file.path()).unwrap();
        input.open().unwrap();
        std::fs::write(&file, "1,0,-2\n").unwrap();
        input.open().unwrap_err();
    }
}
