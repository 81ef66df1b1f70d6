//! Transfers through the disks of masters.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::time::Duration;

use libprocess::Time;
use mesos_api::expiry::Clocks;
use tar::{EntryType, Header};
use tempfile::{TempDir, tempdir};

use crate::protocol::{Data, INPUT, Operation, RELEASED, Reply, Request, ResultName, StoreError, hash};
use crate::store::Replicate;
use crate::store::disk::{Disk, ShipmentKey, Summary, owner_key};
use crate::store::repair::{Replica, repair};
use crate::unpack::Unpacker;
use crate::{Remote, ShipError, Transport, Tree, Versions};

struct User<'a>(&'a str, &'a RefCell<Disk>);

impl Transport for User<'_> {
    fn call(&self, request: Request) -> Result<Reply, ShipError> {
        Ok(self.1.borrow_mut().perform(&Replicate { owner: owner_key(self.0), request, modified: None })?)
    }
}

/// `None` is a master that is down.
impl Replica for Option<&RefCell<Disk>> {
    fn summaries(&self, after: Option<ShipmentKey>) -> Option<Vec<Summary>> {
        self.map(|disk| disk.borrow().summaries(after).unwrap())
    }

    fn perform(&self, message: Replicate) -> Option<Reply> {
        self.map(|disk| disk.borrow_mut().perform(&message).unwrap_or_else(Reply::Failed))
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
    Remote::new(user, id).upload(INPUT, root.path(), &Tree::all(root.path())?, &Versions::default(), &drop)
}

#[test]
fn a_copy_has_modes_and_symlinks_and_an_edit_sends_little() {
    let (disk, big, copy) =
        (RefCell::new(Disk::new(None, 1 << 30, |_| None)), noise(0, 3 << 20), tempdir().unwrap());
    let (alice, source) = (User("alice", &disk), directory(&[("a.sh", b"1"), ("data/big", &big)]));
    fs::set_permissions(source.path().join("a.sh"), PermissionsExt::from_mode(0o4700)).unwrap();
    symlink(source.path().join("data/big"), source.path().join("link")).unwrap();
    assert!(upload(&alice, 1, &source).unwrap() > 3 << 20);
    fs::write(source.path().join("a.sh"), [1; 2000]).unwrap();
    assert!(upload(&alice, 2, &source).unwrap() < 2 << 20);

    Remote::new(&alice, 2).download(INPUT, copy.path(), &mut Versions::default()).unwrap();
    assert!(
        copy.path().join("link").read_link().unwrap().is_relative()
            && fs::read(copy.path().join("link")).unwrap() == big
    );
    assert_eq!(copy.path().join("a.sh").metadata().unwrap().permissions().mode() & 0o7777, 0o700);

    let bob = User("bob", &disk);
    assert!(matches!(
        Remote::new(&bob, 2).download(INPUT, copy.path(), &mut Versions::default()),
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
        (&format!("p/{}", crate::tree::staging_name(7)), &[0; 9000]),
    ]);
    let list = |limit| Tree::unignored(&repository.path().join("p"), Path::new("out"), limit);
    assert!(list(8000).unwrap().paths().eq([".mesosignore", "keep.bin"].map(Path::new)));
    assert!(matches!(list(1000), Err(ShipError::TooLarge { .. })));
}

#[test]
fn credentials_are_never_shipped() {
    let home = directory(&[
        (".config/mesos/config.toml", b""),
        (".mesosignore", b"!.ssh"),
        (".ssh/id_rsa", b""),
        ("mesos/login-a/token", b""),
        ("mesos/parser/token", b""),
        ("p/.netrc", b""),
    ]);
    let tree = Tree::unignored(home.path(), Path::new("out"), u64::MAX).unwrap();
    let shipped = [".config", ".mesosignore", "mesos", "mesos/parser", "mesos/parser/token", "p"];
    assert!(tree.paths().eq(shipped.map(Path::new)), "{tree:?}");
}

#[test]
fn a_renamed_file_is_deleted_and_an_edited_file_is_not() {
    let root = directory(&[("edited", b"1"), ("old", b"1")]);
    let earlier = Tree::all(root.path()).unwrap();
    fs::write(root.path().join("edited"), "22").unwrap();
    fs::rename(root.path().join("old"), root.path().join("new")).unwrap();
    assert!(Tree::all(root.path()).unwrap().deleted_since(&earlier).eq([Path::new("old")]));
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
        let (root, policy) = (&outer.path().join("root"), &mut Versions::default());
        let result = Unpacker { root, policy, staging_name: "part".to_owned() }.unpack(&archive[..]);
        // A directory replaces the symlink.
        assert_eq!(result.is_ok(), entries[0].1 == Symlink, "{entries:?}");
        assert!(!outer.path().join("x").exists());
    }
}

#[test]
fn a_full_disk_refuses_uploads() {
    let disk = RefCell::new(Disk::new(None, 1 << 30, |_| Some("3 MB free".to_owned())));
    let error = upload(&User("alice", &disk), 1, &directory(&[("a", b"a")])).unwrap_err();
    assert!(error.to_string().contains("its disk has 3 MB free"), "{error}");
}

#[test]
fn space_is_bounded_and_reclaimed_once_no_job_needs_it() {
    let disk = RefCell::new(Disk::new(None, 400 << 10, |_| None));
    let (alice, bob) = (User("alice", &disk), User("bob", &disk));
    let [first, second] = [1, 2].map(|seed| directory(&[("a", &noise(seed, 100 << 10))]));
    let now =
        first.path().metadata().unwrap().modified().unwrap().duration_since(std::time::UNIX_EPOCH).unwrap();
    let day = |n: u64| Time::EPOCH + Duration::from_secs(n * 86400);
    let sweep_at = |active: &[_], elapsed: u64, by_date: u64| {
        disk.borrow_mut().sweep(active, Clocks { monotonic: day(elapsed), wall: day(by_date) + now }).unwrap()
    };
    let sweep = |active: &[_], days: u64| sweep_at(active, days, days);
    upload(&alice, 1, &first).unwrap();
    Remote::new(&alice, 1).mark(RELEASED).unwrap();
    sweep(&[("alice".to_owned(), 1)], 0);
    assert!(matches!(upload(&alice, 2, &second), Err(ShipError::Store(StoreError::Full { .. }))));
    upload(&bob, 2, &second).unwrap();
    sweep(&[], 0);
    upload(&alice, 2, &second).unwrap();

    sweep(&[("alice".to_owned(), 2)], 6);
    let n_records = || [&alice, &bob].map(|user| Remote::new(user, 2).records().unwrap().len());
    sweep_at(&[], 6, 400);
    assert_eq!(n_records(), [1, 1], "the clock is wrong");
    sweep(&[], 8);
    assert_eq!(n_records(), [1, 0]);
}

#[test]
fn a_new_master_gets_copies_that_expire_with_the_originals() {
    let [old, new, full] = [1 << 30, 1 << 30, 1].map(|limit| RefCell::new(Disk::new(None, limit, |_| None)));
    let copy = tempdir().unwrap();
    upload(&User("alice", &old), 1, &directory(&[("a", b"1")])).unwrap();
    old.borrow_mut()
        .sweep(&[("alice".to_owned(), 1)], Clocks { monotonic: Time::EPOCH, wall: Time::EPOCH })
        .unwrap();

    let masters = [("down", None), ("full", Some(&full)), ("new", Some(&new)), ("old", Some(&old))];
    let lagging = repair(&BTreeMap::from(masters.map(|(name, disk)| (name.to_owned(), disk))));
    assert_eq!(Vec::from_iter(lagging), ["down", "full"]);
    Remote::new(&User("alice", &new), 1).download(INPUT, copy.path(), &mut Versions::default()).unwrap();
    assert_eq!(fs::read(copy.path().join("a")).unwrap(), b"1");
    assert_eq!(new.borrow().summaries(None).unwrap()[0].modified, std::time::UNIX_EPOCH);
}

#[test]
fn a_record_is_not_stored_without_its_chunks() {
    let disk = RefCell::new(Disk::new(None, 1 << 30, |_| None));
    let record = Operation::PutRecord(INPUT.to_owned(), Data(hash(b"lost").to_vec()));
    assert_eq!(Remote::new(&User("alice", &disk), 1).call(record).unwrap(), Reply::Missing);
}

#[test]
fn an_oversized_file_does_not_keep_the_others_back() {
    let root = directory(&[("small", b"1")]);
    fs::File::create(root.path().join("large")).unwrap().set_len(crate::ARCHIVE_BYTES_MAX).unwrap();
    let mut tree = Tree::all(root.path()).unwrap();
    assert!(matches!(tree.remove_unshippable(root.path())[..], [ShipError::TooLarge { .. }]));
    assert!(tree.paths().eq([Path::new("small")]));
}

#[test]
fn dependencies_conflict_unless_one_started_from_the_version_of_the_other() {
    let disk = RefCell::new(Disk::new(None, 1 << 30, |_| None));
    let alice = User("alice", &disk);
    // The job reads the file `f`, and overwrites it with its ID.
    let run = |id: u64, input: &[(&str, &[u8])], after: &[u64]| -> Result<String, ShipError> {
        let (copy, mut versions) = (directory(input), Versions::default());
        let root = copy.path();
        versions.merge(&Vec::from_iter(after.iter().map(|id| Remote::new(&alice, *id))), root)?;
        let seen = fs::read_to_string(root.join("f")).unwrap_or_default();
        fs::write(root.join("f"), id.to_string()).unwrap();
        Remote::new(&alice, id).upload(
            &ResultName::default().to_string(),
            root,
            &Tree::all(root)?,
            &versions,
            &drop,
        )?;
        Ok(seen)
    };
    run(1, &[], &[]).unwrap();
    assert_eq!([2, 3].map(|id| run(id, &[], &[1]).unwrap()), ["1", "1"]);
    assert_eq!(run(4, &[], &[1, 2]).unwrap(), "2");
    assert_eq!(run(5, &[("f", b"2")], &[1, 2]).unwrap(), "2");
    assert!(matches!(run(6, &[], &[1, 2, 3]), Err(ShipError::Conflict(_))));
    assert!(matches!(run(7, &[("f", b"edited")], &[1]), Err(ShipError::Conflict(_))));
}
