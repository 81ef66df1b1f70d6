//! Extracts archives, with protection against path traversal and against decompression bombs that would fill
//! the disk.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use flate2::read::MultiGzDecoder;
use mesos_disk_space::spare_bytes;

use super::FetchError;
use super::destination::{create_directory, escapes, locate_file, prepare_file};
use crate::images::compression::Compression;

/// The number of bytes read between checks of the free space.
const CHECKED_BYTES: u64 = 1 << 20;
/// The disk space that even a small file occupies.
const BLOCK_BYTES: f64 = 4096.0;

/// Returns how many more bytes may be written.
type Spare<'a> = &'a dyn Fn() -> f64;

/// The extensions of archives that contain several files.
const TREE_EXTENSIONS: &[&str] = &[".tar", ".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip"];

/// Returns whether `name` has the extension of an archive.
pub(super) fn is_archive(name: &str) -> bool {
    let lower = name.to_lowercase();
    TREE_EXTENSIONS.iter().chain(&[".gz"]).any(|extension| lower.ends_with(extension))
}

/// Extracts an archive into a directory. Returns false if `name` lacks the extension of an archive. The content
/// selects the format, as in libarchive.
pub(crate) fn extract(archive: &Path, name: &str, directory: &Path) -> Result<bool, FetchError> {
    extract_within(archive, name, directory, &|| spare_bytes(directory) as f64)
}

fn extract_within(
    archive: &Path,
    name: &str,
    directory: &Path,
    spare: Spare<'_>,
) -> Result<bool, FetchError> {
    let lower = name.to_lowercase();
    let ends = |suffixes: &[&str]| suffixes.iter().any(|suffix| lower.ends_with(suffix));
    let open = || File::open(archive).map(BufReader::new);
    let extracted = if ends(TREE_EXTENSIONS) {
        open().and_then(|mut file| match Compression::detect(&mut file)? {
            // A self-extracting zip file starts with a program.
            Compression::None if ends(&[".zip"]) || file.fill_buf()?.starts_with(b"PK\x03\x04") => {
                unzip(file, directory, spare)
            }
            compression => unpack(compression.decoder(file), directory, spare),
        })
    } else if ends(&[".gz"]) {
        open().and_then(|file| {
            let to = prepare_file(directory, Path::new(&name[..name.len() - ".gz".len()]))?;
            let mut from = DiskSpaceGuard { inner: MultiGzDecoder::new(file), spare, unchecked: 0 };
            io::copy(&mut from, &mut File::create(to)?).map(drop)
        })
    } else {
        return Ok(false);
    };
    extracted.map(|()| true).map_err(|error| FetchError::Extract {
        archive: archive.to_owned(),
        reason: std::error::Error::source(&error).map_or(String::new(), |cause| format!(": {cause}")),
        source: error,
    })
}

/// Avoids the `tar` crate's `unpack_in`, which canonicalizes paths: the task's user may be unable to search the directories
/// above its sandbox.
fn unpack(tar: impl Read, directory: &Path, spare: Spare<'_>) -> io::Result<()> {
    let mut tar = DiskSpaceGuard { inner: tar, spare, unchecked: 0 };
    let mut archive = tar::Archive::new(&mut tar);
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let (name, kind) = (entry.path()?.into_owned(), entry.header().entry_type());
        // A reproducible archive has no times. With a constant time, a web server would take changed files for the same.
        entry.set_preserve_mtime(entry.header().mtime().is_ok_and(|mtime| mtime != 0));
        // Before ustar, a trailing slash marked a directory.
        let is_old_directory =
            kind.is_file() && entry.header().as_ustar().is_none() && entry.path_bytes().ends_with(b"/");
        match kind {
            _ if kind.is_dir() || is_old_directory => directories.push((name, entry)),
            tar::EntryType::XGlobalHeader => {}
            // The `tar` crate would resolve the target outside the sandbox.
            tar::EntryType::Link => {
                let target = locate_file(directory, &entry.link_name()?.unwrap_or_default())?;
                // tar(1) stores a file that is listed twice as a hard link to itself.
                if target != locate_file(directory, &name)? {
                    fs::hard_link(target, prepare_file(directory, &name)?)?;
                }
            }
            // The `tar` crate unpacks a FIFO as a regular file.
            tar::EntryType::Fifo => {
                let mode = nix::sys::stat::Mode::from_bits_truncate(entry.header().mode()? & 0o777);
                nix::unistd::mkfifo(&prepare_file(directory, &name)?, mode)?;
            }
            _ => drop(entry.unpack(prepare_file(directory, &name)?)?),
        }
    }
    // Directories come last, and children first, because a read-only directory would block its own files.
    directories.sort_by(|one, other| other.0.cmp(&one.0));
    for (name, mut entry) in directories {
        let path = create_directory(directory, &name)?;
        // The entry `./` must not change the mode of the sandbox.
        if path != directory {
            entry.unpack(path)?;
        }
    }
    // Verifies the checksum of the compression.
    io::copy(&mut tar, &mut io::sink()).map(drop)
}

fn unzip(file: BufReader<File>, directory: &Path, spare: Spare<'_>) -> io::Result<()> {
    // Keep checking the free space, because other processes write to the disk concurrently.
    let mut archive = zip::ZipArchive::new(DiskSpaceGuard { inner: file, spare, unchecked: 0 })?;
    // The `zip` crate rejects entries that exceed their declared size. Sum the sizes here, because its own
    // total is unavailable for streamed archives.
    let mut size = 0.0;
    for index in 0..archive.len() {
        size += archive.by_index_raw(index)?.size() as f64 + BLOCK_BYTES;
    }
    if size > spare() {
        return Err(full());
    }
    // `ZipArchive::extract` rejects absolute symlinks, as in a virtualenv, and replaces no read-only file.
    for index in 0..archive.len() {
        let mut entry = archive.by_index(index)?;
        let name =
            entry.enclosed_name().ok_or_else(|| escapes(Path::new(OsStr::from_bytes(entry.name_raw()))))?;
        let mode = entry.unix_mode().map(|mode| mode & 0o777).filter(|mode| *mode != 0);
        if entry.is_dir() {
            let is_new = !directory.join(&name).exists();
            let path = create_directory(directory, &name)?;
            if let Some(mode) = mode.filter(|_| is_new) {
                // A read-only directory would block its own files.
                fs::set_permissions(path, Permissions::from_mode(mode | 0o700))?;
            }
        } else if entry.is_symlink() {
            let mut target = Vec::new();
            entry.take(nix::libc::PATH_MAX as u64).read_to_end(&mut target)?;
            symlink(OsStr::from_bytes(&target), prepare_file(directory, &name)?)?;
        } else {
            let mut file = File::create_new(prepare_file(directory, &name)?)?;
            io::copy(&mut entry, &mut file)?;
            if let Some(mode) = mode {
                file.set_permissions(Permissions::from_mode(mode))?;
            }
        }
    }
    Ok(())
}

/// A reader that fails when the disk is nearly full.
struct DiskSpaceGuard<'a, R> {
    inner: R,
    spare: Spare<'a>,
    unchecked: u64,
}

impl<R: Read> Read for DiskSpaceGuard<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.inner.read(buffer)?;
        self.unchecked += length as u64;
        if self.unchecked > CHECKED_BYTES {
            self.unchecked = 0;
            if (self.spare)() <= CHECKED_BYTES as f64 {
                return Err(full());
            }
        }
        Ok(length)
    }
}

impl<R: Seek> Seek for DiskSpaceGuard<'_, R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.inner.seek(to)
    }
}

pub(super) fn full() -> io::Error {
    io::Error::other("its content would fill the disk")
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn paths_that_escape_the_directory_are_refused() {
        let outer = tempfile::tempdir().unwrap();
        let (inner, archive) = (outer.path().join("sandbox"), outer.path().join("x.tar"));
        fs::create_dir(&inner).unwrap();
        let mut bytes = Vec::new();
        let mut header = tar::Header::new_gnu();
        header.set_size(3);
        // `set_path` rejects such a name.
        header.as_gnu_mut().unwrap().name[..6].copy_from_slice(b"../bad");
        header.set_cksum();
        bytes.write_all(header.as_bytes()).unwrap();
        bytes.extend([b'x'; 512]);
        fs::write(&archive, bytes).unwrap();
        let error = extract(&archive, "x.tar", &inner).unwrap_err();
        assert!(mesos_api::error::with_causes(&error).contains("`../bad` escapes the sandbox"), "{error:?}");
        assert!(!outer.path().join("bad").exists());

        // A symlink that points outside the directory is created, but nothing is written through it.
        let mut tar = tar::Builder::new(File::create(&archive).unwrap());
        let mut link = tar::Header::new_gnu();
        link.set_entry_type(tar::EntryType::Symlink);
        link.set_size(0);
        tar.append_link(&mut link, "up", "..").unwrap();
        let mut file = tar::Header::new_gnu();
        file.set_size(0);
        tar.append_data(&mut file, "up/bad", &b""[..]).unwrap();
        tar.finish().unwrap();
        assert!(extract(&archive, "x.tar", &inner).is_err());
        assert!(!outer.path().join("bad").exists());

        // A hard link cannot reach a file outside either.
        link.set_entry_type(tar::EntryType::Link);
        for target in [Path::new("../x.tar"), Path::new("up/x.tar"), archive.as_path()] {
            let mut tar = tar::Builder::new(File::create(&archive).unwrap());
            tar.append_link(&mut link, "stolen", target).unwrap();
            tar.finish().unwrap();
            assert!(extract(&archive, "x.tar", &inner).is_err(), "{target:?}");
        }
    }

    #[test]
    fn checksums_are_verified_and_padding_is_ignored() {
        let (mut tar, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
        header.set_size(3);
        tar.append_data(&mut header, "file", &b"abc"[..]).unwrap();
        let tar = tar.into_inner().unwrap();
        let (mut gzip, mut bzip2) = (Vec::new(), Vec::new());
        // Two members, of which the first ends inside the file.
        for part in [&tar[..513], &tar[513..]] {
            flate2::read::GzEncoder::new(part, flate2::Compression::fast()).read_to_end(&mut gzip).unwrap();
            bzip2::read::BzEncoder::new(part, bzip2::Compression::fast()).read_to_end(&mut bzip2).unwrap();
        }
        for (name, packed, crc_from_end) in [("x.tgz", gzip, 8), ("x.tbz2", bzip2, 2)] {
            let sandbox = tempfile::tempdir().unwrap();
            let extracts = |bytes: &[u8]| {
                fs::write(sandbox.path().join(name), bytes).unwrap();
                extract(&sandbox.path().join(name), name, sandbox.path()).is_ok()
            };
            assert!(extracts(&[&packed[..], &[0; 512]].concat()), "{name}");
            assert_eq!(fs::read(sandbox.path().join("file")).unwrap(), b"abc");
            assert!(!extracts(&packed[..packed.len() - 2]), "{name}");
            let mut damaged = packed.clone();
            damaged[packed.len() - crc_from_end] ^= 1;
            assert!(!extracts(&damaged), "{name}");
        }
    }

    /// MESOS-4885, MESOS-9008
    #[test]
    fn archives_with_links_and_fifos_can_be_extracted_twice() {
        use std::os::unix::fs::{FileTypeExt, MetadataExt};

        use tar::EntryType::{Fifo, Link, Regular};

        let sandbox = tempfile::tempdir().unwrap();
        let path = |name: &str| sandbox.path().join(name);
        let mut tar = tar::Builder::new(File::create(path("x.tar")).unwrap());
        for (kind, name) in [(Regular, "d/file"), (Link, "d/file"), (Link, "d/link"), (Fifo, "fifo")] {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(kind);
            header.set_size(0);
            header.set_mode(0o444);
            tar.append_link(&mut header, name, "d/file").unwrap();
        }
        tar.finish().unwrap();
        let mut zip = zip::ZipWriter::new(File::create(path("x.zip")).unwrap());
        let options = zip::write::SimpleFileOptions::default().unix_permissions(0o555);
        zip.start_file("bin/run", options).unwrap();
        zip.add_symlink("bin/python", "/usr/bin/python3", options).unwrap();
        zip.finish().unwrap();
        for name in ["x.tar", "x.zip"].repeat(2) {
            assert!(extract(&path(name), name, sandbox.path()).unwrap());
        }
        assert_eq!(path("d/file").metadata().unwrap().nlink(), 2);
        assert!(path("fifo").metadata().unwrap().file_type().is_fifo());
        assert_eq!(path("bin/run").metadata().unwrap().mode() & 0o777, 0o555);
        assert_eq!(path("bin/python").read_link().unwrap(), Path::new("/usr/bin/python3"));
    }

    #[test]
    fn bombs_are_stopped_before_the_disk_is_full() {
        const ROOM: u64 = 3 << 20;
        let zeros = vec![0; 5 << 20];
        let gzip = |bytes: &[u8]| {
            let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            packed.write_all(bytes).unwrap();
            packed.finish().unwrap()
        };
        let (mut tar, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
        header.set_size(zeros.len() as u64);
        tar.append_data(&mut header, "zeros", &zeros[..]).unwrap();
        let mut streamed = Vec::new();
        let mut zip = zip::ZipWriter::new_stream(&mut streamed);
        zip.start_file("zeros", zip::write::SimpleFileOptions::default()).unwrap();
        zip.write_all(&zeros).unwrap();
        zip.finish().unwrap();
        let mut lying = streamed.clone();
        while let Some(at) = lying.windows(4).rposition(|it| it == (zeros.len() as u32).to_le_bytes()) {
            lying[at..at + 4].copy_from_slice(&100_u32.to_le_bytes());
        }
        let (full, larger) = ("would fill the disk", "larger than its declared");
        for (name, bytes, why) in [
            ("zeros.gz", gzip(&zeros), full),
            ("x.tgz", gzip(&tar.into_inner().unwrap()), full),
            ("streamed.zip", streamed, full),
            ("lying.zip", lying, larger),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let (directory, archive) = (directory.path(), directory.path().join(name));
            fs::write(&archive, bytes).unwrap();
            let written = || fs::metadata(directory.join("zeros")).map_or(0, |it| it.len());
            let error =
                extract_within(&archive, name, directory, &|| ROOM as f64 - written() as f64).unwrap_err();
            assert!(mesos_api::error::with_causes(&error).contains(why), "{name}: {error:?}");
            assert!(written() <= ROOM, "{name}");
            if why == full {
                assert!(extract_within(&archive, name, directory, &|| f64::INFINITY).unwrap());
                assert_eq!(written(), zeros.len() as u64, "{name} fits on a larger disk");
            }
        }
    }
}
