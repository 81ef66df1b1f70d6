//! Transfers through one master's disk.

use std::cell::RefCell;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::time::Duration;

use tar::{EntryType, Header};
use tempfile::{TempDir, tempdir};

use crate::protocol::{INPUT, Operation, RELEASED, Reply, Request, StoreError, hash};
use crate::store::disk::Disk;
use crate::{Remote, Replace, ShipError, Transport, Tree};

struct User<'a>(&'a str, &'a RefCell<Disk>);

impl Transport for User<'_> {
    fn call(&self, request: Request) -> Result<Reply, ShipError> {
        Ok(self.1.borrow_mut().perform(self.0, &request)?)
    }
}

fn directory(files: &[(&str, &[u8])]) -> TempDir {
    let root = tempdir().unwrap();
    for (name, content) in files {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    root
}

fn noise(seed: u32, n_bytes: u32) -> Vec<u8> {
    (0..n_bytes / 32).flat_map(|n| hash(&(seed << 24 | n).to_le_bytes())).collect()
}

fn upload(user: &User<'_>, id: u64, root: &TempDir) -> Result<u64, ShipError> {
    Remote::new(user, id).upload(INPUT, root.path(), &Tree::all(root.path())?, &drop)
}

#[test]
fn a_copy_has_modes_and_symlinks_and_an_edit_sends_little() {
    let (disk, big, copy) = (RefCell::new(Disk::new(None, 1 << 30)), noise(0, 3 << 20), tempdir().unwrap());
    let (alice, source) = (User("alice", &disk), directory(&[("a.sh", b"1"), ("data/big", &big)]));
    fs::set_permissions(source.path().join("a.sh"), PermissionsExt::from_mode(0o4700)).unwrap();
    symlink("data/big", source.path().join("link")).unwrap();
    assert!(upload(&alice, 1, &source).unwrap() > 3 << 20);
    fs::write(source.path().join("a.sh"), [1; 2000]).unwrap();
    assert!(upload(&alice, 2, &source).unwrap() < 2 << 20);

    Remote::new(&alice, 2).download(INPUT, copy.path(), &mut Replace).unwrap();
    assert!(copy.path().join("link").is_symlink() && fs::read(copy.path().join("link")).unwrap() == big);
    assert_eq!(copy.path().join("a.sh").metadata().unwrap().permissions().mode() & 0o7777, 0o700);

    let bob = User("bob", &disk);
    assert!(matches!(
        Remote::new(&bob, 2).download(INPUT, copy.path(), &mut Replace),
        Err(ShipError::Missing)
    ));
    assert!(upload(&bob, 2, &source).unwrap() > 3 << 20, "bob must not learn what alice has");
    assert!(Remote::new(&bob, 2).call(Operation::GetRecord("../x".to_owned())).is_err());
}

#[test]
fn ignored_files_are_not_listed_or_counted() {
    let repository = directory(&[
        (".git/HEAD", b""),
        (".gitignore", b"*.bin"),
        ("p/.mesosignore", b"!keep.bin"),
        ("p/big.bin", &[0; 9000]),
        ("p/keep.bin", b""),
        ("p/out/1.out", b""),
    ]);
    let list = |limit| Tree::unignored(&repository.path().join("p"), Path::new("out"), limit);
    assert!(list(8000).unwrap().paths().eq([".mesosignore", "keep.bin"].map(Path::new)));
    assert!(matches!(list(1000), Err(ShipError::TooLarge { .. })));
}

#[test]
fn a_hostile_archive_writes_nothing_outside() {
    use EntryType::{Fifo, Link, Regular, Symlink};
    let outer = directory(&[("root/a", b"")]);
    let absolute = outer.path().join("x").display().to_string();
    for entries in [
        &[("../x", Regular)][..],
        &[(&absolute, Regular)],
        &[("up", Symlink), ("up/x", Regular)],
        &[(".git/hooks/x", Regular)],
        &[("x", Link)],
        &[("x", Fifo)],
    ] {
        let mut archive = Vec::new();
        for (name, kind) in entries {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(*kind);
            header.set_link_name("..").unwrap();
            header.set_mode(0o644);
            header.set_size(0);
            header.set_cksum();
            archive.extend_from_slice(header.as_bytes());
        }
        let result = crate::unpack::unpack(&archive[..], &outer.path().join("root"), &mut Replace);
        assert!(matches!(result, Err(ShipError::File { .. })), "{entries:?}");
        assert!(!outer.path().join("x").exists());
    }
}

#[test]
fn space_is_bounded_and_reclaimed_once_no_job_needs_it() {
    let disk = RefCell::new(Disk::new(None, 400 << 10));
    let (alice, bob) = (User("alice", &disk), User("bob", &disk));
    let [first, second] = [1, 2].map(|seed| directory(&[("a", &noise(seed, 100 << 10))]));
    let now = first.path().metadata().unwrap().modified().unwrap();
    let sweep = |active: &[_], days: u64| {
        disk.borrow_mut().sweep(active, now + Duration::from_secs(days * 86400)).unwrap()
    };
    upload(&alice, 1, &first).unwrap();
    Remote::new(&alice, 1).mark(RELEASED).unwrap();
    sweep(&[("alice".to_owned(), 1)], 0);
    assert!(matches!(upload(&alice, 2, &second), Err(ShipError::Store(StoreError::Full { .. }))));
    upload(&bob, 2, &second).unwrap();
    sweep(&[], 0);
    upload(&alice, 2, &second).unwrap();

    sweep(&[("alice".to_owned(), 2)], 6);
    sweep(&[], 8);
    assert_eq!([&alice, &bob].map(|user| Remote::new(user, 2).records().unwrap().len()), [1, 0]);
}
