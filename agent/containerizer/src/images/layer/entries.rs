//! Reads the entries of a layer's tar stream. See pax(1p), and "Tar Internals" in the GNU tar manual.
//!
//! `tar::Archive` does not fit: it buffers extended headers of any size, splits PAX records at newlines, which occur in
//! file capabilities, and ignores PAX sparse files.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, Read, Seek, SeekFrom, Take};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::str::FromStr;

use rustix::fs::{Dev, FileType, Timespec, makedev};
use tar::{GnuExtSparseHeader, GnuSparseHeader, Header};

use crate::images::attributes::Attributes;

const BLOCK_BYTES: u64 = 512;
/// The maximum size of an extended header or a sparse map, as in Docker.
const EXTENSION_MAX: u64 = 1 << 20;

pub(super) struct Entry {
    pub(super) path: PathBuf,
    pub(super) kind: EntryKind,
    pub(super) attributes: Attributes,
}

pub(super) enum EntryKind {
    Directory,
    File(Option<SparseMap>),
    HardLink(PathBuf),
    Symlink(PathBuf),
    Special(FileType, Dev),
}

pub(super) struct SparseMap {
    /// The offset and the length of each stored extent, alternating.
    extents: Vec<u64>,
    file_size: u64,
}

/// The keys and values of a PAX extended header.
#[derive(Default)]
struct PaxRecords(Vec<(Vec<u8>, Vec<u8>)>);

impl PaxRecords {
    /// Parses records of the form `LENGTH KEY=VALUE\n`.
    fn parse(mut data: &[u8]) -> Option<PaxRecords> {
        let mut records = Vec::new();
        while !data.is_empty() {
            let (record, rest) = data.split_at_checked(decimal(split_once(data, b' ')?.0).ok()?)?;
            let (key, value) = split_once(split_once(record, b' ')?.1.strip_suffix(b"\n")?, b'=')?;
            records.push((key.to_vec(), value.to_vec()));
            data = rest;
        }
        Some(PaxRecords(records))
    }

    fn get(&self, key: &str) -> Option<&[u8]> {
        self.0.iter().rfind(|it| it.0 == key.as_bytes() && !it.1.is_empty()).map(|it| &it.1[..])
    }

    /// Returns a numeric record, or else the header field that it overrides.
    fn number<T: FromStr + TryFrom<i128>>(&self, key: &str, field: &[u8]) -> io::Result<T> {
        self.get(key).map_or_else(|| numeric(field), decimal)
    }

    fn attributes(&self, header: &Header) -> io::Result<Attributes> {
        let fields = header.as_old();
        let mtime = match self.get("mtime").and_then(|it| split_once(it, b'.')) {
            Some((seconds, fraction)) => Timespec {
                tv_sec: decimal(seconds)?,
                tv_nsec: decimal(&[fraction, b"000000000"].concat()[..9])?,
            },
            None => Timespec { tv_sec: self.number("mtime", &fields.mtime)?, tv_nsec: 0 },
        };
        let xattrs = self
            .0
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(b"SCHILY.xattr.")?.to_vec(), value.clone())));
        Ok(Attributes {
            uid: self.number("uid", &fields.uid)?,
            gid: self.number("gid", &fields.gid)?,
            mode: numeric(&fields.mode)?,
            mtime,
            xattrs: xattrs.collect(),
        })
    }
}

pub(super) struct EntryReader<R> {
    /// Limited to the unread data of the current entry.
    stream: Take<R>,
    padding: u64,
}

impl<R: BufRead> EntryReader<R> {
    pub(super) fn new(stream: R) -> EntryReader<R> {
        EntryReader { stream: stream.take(0), padding: 0 }
    }

    /// Skips the rest of the current entry, and reads the headers of the next one.
    pub(super) fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let (mut pax, mut long_name, mut long_link) = (PaxRecords::default(), None, None);
        let header = loop {
            let Some(header) = self.header()? else { return Ok(None) };
            match header.as_old().linkflag[0] {
                b'x' => {
                    pax = PaxRecords::parse(&self.extension(&header)?).ok_or_else(|| invalid("PAX header"))?
                }
                b'g' => drop(self.extension(&header)?),
                b'L' => long_name = Some(self.extension(&header)?),
                b'K' => long_link = Some(self.extension(&header)?),
                _ => break header,
            }
        };
        let name = pax.get("GNU.sparse.name").or(pax.get("path")).or(long_name.as_deref());
        let path = path_of(name.unwrap_or(&header.path_bytes()));
        let link = path_of(pax.get("linkpath").or(long_link.as_deref()).unwrap_or(&header.as_old().linkname));
        let device = || -> io::Result<Dev> {
            Ok(makedev(numeric(&header.as_bytes()[329..337])?, numeric(&header.as_bytes()[337..345])?))
        };
        let kind = match header.as_old().linkflag[0] {
            b'1' => EntryKind::HardLink(link),
            b'2' => EntryKind::Symlink(link),
            b'3' => EntryKind::Special(FileType::CharacterDevice, device()?),
            b'4' => EntryKind::Special(FileType::BlockDevice, device()?),
            b'5' => EntryKind::Directory,
            b'6' => EntryKind::Special(FileType::Fifo, 0),
            0 if path.as_os_str().as_bytes().ends_with(b"/") => EntryKind::Directory,
            flag @ (0 | b'0' | b'7' | b'S') => {
                self.begin_data(pax.number("size", &header.as_old().size)?);
                EntryKind::File(if flag == b'S' {
                    Some(self.gnu_sparse(&header)?)
                } else {
                    self.pax_sparse(&pax)?
                })
            }
            _ => return Err(invalid("entry type")),
        };
        Ok(Some(Entry { path, kind, attributes: pax.attributes(&header)? }))
    }

    /// Writes the data of the current entry, and returns the number of its bytes.
    pub(super) fn write_data(&mut self, sparse: Option<&SparseMap>, file: &mut File) -> io::Result<u64> {
        let n_bytes = self.stream.limit();
        let Some(sparse) = sparse else {
            write_all(&mut self.stream, file)?;
            return Ok(n_bytes);
        };
        for extent in sparse.extents.chunks(2) {
            let &[offset, length] = extent else { return Err(invalid("sparse map")) };
            file.seek(SeekFrom::Start(offset))?;
            write_all(&mut self.stream.by_ref().take(length), file)?;
        }
        file.set_len(sparse.file_size)?;
        Ok(n_bytes)
    }

    fn begin_data(&mut self, size: u64) {
        self.stream.set_limit(size);
        self.padding = padding(size);
    }

    fn header(&mut self) -> io::Result<Option<Header>> {
        write_all(&mut self.stream, &mut io::sink())?;
        // Some builders omit the last padding and the end-of-archive marker.
        let stream = self.stream.get_mut();
        io::copy(&mut stream.by_ref().take(std::mem::take(&mut self.padding)), &mut io::sink())?;
        if stream.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let mut header = Header::new_old();
        stream.read_exact(header.as_mut_bytes())?;
        if *header.as_bytes() == [0; 512] {
            return Ok(None);
        }
        let stated = header.cksum().ok();
        header.set_cksum();
        if stated == header.cksum().ok() { Ok(Some(header)) } else { Err(invalid("header checksum")) }
    }

    fn extension(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        self.begin_data(numeric(&header.as_old().size)?);
        if self.stream.limit() > EXTENSION_MAX {
            return Err(invalid("extended header of more than 1 MiB"));
        }
        let mut data = Vec::new();
        write_all(&mut self.stream, &mut data)?;
        Ok(data)
    }

    fn gnu_sparse(&mut self, header: &Header) -> io::Result<SparseMap> {
        let header = header.as_gnu().ok_or_else(|| invalid("sparse map"))?;
        let mut extents = Vec::new();
        let mut add = |slots: &[GnuSparseHeader]| -> io::Result<()> {
            for slot in slots.iter().filter(|slot| !slot.is_empty()) {
                extents.extend([slot.offset()?, slot.length()?]);
            }
            Ok(())
        };
        add(&header.sparse)?;
        let (mut blocks, mut is_extended) = (self.stream.get_mut().take(EXTENSION_MAX), header.is_extended());
        while is_extended {
            let mut block = GnuExtSparseHeader::new();
            blocks.read_exact(block.as_mut_bytes())?;
            add(&block.sparse)?;
            is_extended = block.is_extended();
        }
        Ok(SparseMap { extents, file_size: header.real_size()? })
    }

    fn pax_sparse(&mut self, pax: &PaxRecords) -> io::Result<Option<SparseMap>> {
        let Some(size) = pax.get("GNU.sparse.realsize").or(pax.get("GNU.sparse.size")) else {
            return Ok(None);
        };
        let extents: io::Result<Vec<u64>> = if pax.get("GNU.sparse.major").is_some_and(|it| it == b"1") {
            // The map precedes the data: the number of extents, then one number per line.
            let mut map = self.stream.by_ref().take(EXTENSION_MAX);
            let mut numbers = map.by_ref().split(b'\n').map(|line| decimal::<u64>(&line?));
            let n_extents = numbers.next().ok_or_else(|| invalid("sparse map"))??;
            let extents = numbers.take(n_extents.saturating_mul(2) as usize).collect();
            map.set_limit(padding(EXTENSION_MAX - map.limit()));
            write_all(&mut map, &mut io::sink())?;
            extents
        } else {
            let is_map =
                |key: &[u8]| matches!(key, b"GNU.sparse.map" | b"GNU.sparse.offset" | b"GNU.sparse.numbytes");
            pax.0
                .iter()
                .filter(|it| is_map(&it.0))
                .flat_map(|it| it.1.split(|byte| *byte == b','))
                .map(decimal)
                .collect()
        };
        Ok(Some(SparseMap { extents: extents?, file_size: decimal(size)? }))
    }
}

/// Copies exactly `from.limit()` bytes, straight from the reader's buffer.
fn write_all(from: &mut Take<impl BufRead>, to: &mut impl io::Write) -> io::Result<()> {
    while from.limit() > 0 {
        let data = from.fill_buf()?;
        if data.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let length = data.len();
        to.write_all(data)?;
        from.consume(length);
    }
    Ok(())
}

fn padding(size: u64) -> u64 {
    size.wrapping_neg() % BLOCK_BYTES
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the tar archive has an invalid {what}"))
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = bytes.iter().position(|byte| *byte == separator)?;
    Some((&bytes[..at], &bytes[at + 1..]))
}

fn path_of(bytes: &[u8]) -> PathBuf {
    OsStr::from_bytes(split_once(bytes, 0).map_or(bytes, |it| it.0)).into()
}

fn decimal<T: FromStr>(text: &[u8]) -> io::Result<T> {
    String::from_utf8_lossy(text).parse().map_err(|_| invalid("number"))
}

/// Parses a header field: octal, blank for zero, or big-endian two's complement if the first bit is set.
fn numeric<T: TryFrom<i128>>(field: &[u8]) -> io::Result<T> {
    let number = match field {
        [first @ 0x80..=0xff, rest @ ..] => Some(
            rest.iter().fold(i128::from((first << 1) as i8 >> 1), |sum, byte| sum * 256 + i128::from(*byte)),
        ),
        _ => match String::from_utf8_lossy(field).trim_matches([' ', '\0']) {
            "" => Some(0),
            digits => i128::from_str_radix(digits, 8).ok(),
        },
    };
    number.and_then(|it| T::try_from(it).ok()).ok_or_else(|| invalid("number"))
}
