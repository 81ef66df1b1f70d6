//! Transfers through the disks of masters.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use libprocess::Time;
use mesos_api::expiry::Clocks;
use tar::{EntryType, Header};
use tempfile::{TempDir, tempdir};

use crate::chunks::Manifest;
use crate::protocol::{
    ARCHIVE_VERSION, ArchiveKind, ArchiveName, DISCARDED, Data, INPUT, Operation, Reply, Request, StoreError,
    hash,
};
use crate::store::disk::{Disk, ShipmentKey, Summary, owner_key};
use crate::store::repair::{Replica, repair};
use crate::store::{Quota, Replicate};
use crate::unpack::Unpacker;
use crate::{Input, Omission, Outputs, PackCache, Remote, Selection, ShipError, Transport, Tree};

/// Each role but the default has a limit of 300 KiB.
struct User<'a>(&'a str, &'a Mutex<Disk>);

impl Transport for User<'_> {
    fn call(&self, requests: &[Request]) -> Result<Vec<Reply>, ShipError> {
        let message = |request: &Request| {
            let limit = if request.role.is_empty() { u64::MAX } else { 300 << 10 };
            let quota = request.operation.is_charged().then(|| Quota::new(&request.role, limit));
            Replicate { owner: owner_key(self.0), request: request.clone(), quota, modified: None }
        };
        // As a master's, its replies may cover only the first requests.
        let messages = Vec::from_iter(requests.iter().take(5).map(message));
        Ok(self.1.lock().unwrap().perform_all(&messages))
    }

    fn n_lanes(&self) -> usize {
        3
    }
}

/// `None` is a master that is down.
impl Replica for Option<&Mutex<Disk>> {
    fn summaries(&self, after: Option<ShipmentKey>) -> Option<Vec<Summary>> {
        self.map(|disk| disk.lock().unwrap().summaries(after).unwrap())
    }

    fn perform(&self, message: Replicate) -> Option<Reply> {
        self.map(|disk| disk.lock().unwrap().perform_all(&[message]).remove(0))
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

fn all(root: &Path) -> Tree {
    Tree::copy(root, &Outputs::default()).unwrap()
}

fn scan(root: &Path, selection: &Selection) -> Input {
    Input::scan(root, selection, u64::MAX, usize::MAX).unwrap()
}

fn upload(user: &User<'_>, id: u64, root: &TempDir) -> Result<u64, ShipError> {
    Remote::new(user, id).upload(INPUT, root.path(), &all(root.path()))
}

#[test]
fn a_copy_has_modes_and_symlinks_and_an_edit_sends_little() {
    let (disk, big, copy) =
        (Mutex::new(Disk::new(None, 1 << 30, |_| None)), noise(0, 3 << 20), tempdir().unwrap());
    let (alice, source) = (User("alice", &disk), directory(&[("a.sh", b"1"), ("data/big", &big)]));
    fs::set_permissions(source.path().join("a.sh"), PermissionsExt::from_mode(0o4700)).unwrap();
    symlink(source.path().join("data/big"), source.path().join("link")).unwrap();
    assert!(upload(&alice, 1, &source).unwrap() > 3 << 20);
    fs::write(source.path().join("a.sh"), [1; 2000]).unwrap();
    assert!(upload(&alice, 2, &source).unwrap() < 2 << 20);

    Remote::new(&alice, 2).download(INPUT, copy.path()).unwrap();
    assert!(
        copy.path().join("link").read_link().unwrap().is_relative()
            && fs::read(copy.path().join("link")).unwrap() == big
    );
    assert_eq!(copy.path().join("a.sh").metadata().unwrap().permissions().mode() & 0o7777, 0o700);

    let bob = User("bob", &disk);
    assert!(matches!(Remote::new(&bob, 2).download(INPUT, copy.path()), Err(ShipError::Missing)));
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
        ("p/.mesos-7.part", &[0; 9000]),
    ]);
    let selection = Selection { excluded: vec!["out".into()], ..Selection::default() };
    let list = |limit| Input::scan(&repository.path().join("p"), &selection, limit, usize::MAX);
    assert_eq!(list(8000).unwrap().omitted, [("big.bin".into(), Omission::Ignored)]);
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
    let selection = Selection {
        outputs: Outputs::new([".ssh".to_owned()]),
        results: vec![".ssh".into()],
        ..Selection::default()
    };
    let tree = scan(home.path(), &selection);
    let shipped = [".config", ".mesosignore", "mesos", "mesos/parser", "mesos/parser/token", "p"];
    assert!(tree.paths().eq(shipped.map(Path::new)), "{tree:?}");
}

#[test]
fn an_output_counts_even_if_it_is_ignored_or_in_a_cache() {
    let root = directory(&[
        (".gitignore", b"target"),
        (".venv/pyvenv.cfg", b""),
        ("sub/.git/config", b""),
        ("target/CACHEDIR.TAG", b""),
        ("target/out/app", b""),
        ("target/other", b""),
    ]);
    let outputs = Outputs::new(["target/out", "sub"].map(str::to_owned));
    let paths = |tree: Result<Tree, _>| {
        Vec::from_iter(tree.unwrap().paths().map(|it| it.display().to_string())).join(" ")
    };
    assert_eq!(
        paths(Tree::outputs(root.path(), &outputs)),
        "sub sub/.git sub/.git/config target/out target/out/app"
    );
    assert_eq!(
        paths(Tree::copy(root.path(), &outputs)),
        ".gitignore sub sub/.git sub/.git/config target target/out target/out/app"
    );
    let input = scan(root.path(), &Selection { outputs, ..Selection::default() });
    assert!(
        Vec::from_iter(input.paths())
            .ends_with(&["sub", "target", "target/out", "target/out/app"].map(Path::new))
    );
}

#[test]
fn a_snapshot_reads_again_only_what_has_changed_or_what_the_masters_lack() {
    let disk = Mutex::new(Disk::new(None, 1 << 30, |_| None));
    let source = directory(&[("big", &noise(0, 2 << 20))]);
    for n in 0..1000 {
        fs::write(source.path().join(format!("small-{n}")), noise(n, 1024)).unwrap();
    }
    let mut cache = PackCache::open(
        None,
        source.path().metadata().unwrap().modified().unwrap() + Duration::from_secs(60),
    );
    let mut ship = |owner, id| {
        let (user, copy) = (User(owner, &disk), tempdir().unwrap());
        let uploaded =
            scan(source.path(), &Selection::default()).upload(Remote::new(&user, id), &mut cache).unwrap();
        Remote::new(&user, id).download(INPUT, copy.path()).unwrap();
        let copied = scan(copy.path(), &Selection::default())
            .digests(&mut PackCache::open(None, SystemTime::UNIX_EPOCH));
        assert!(copied.unwrap() == uploaded.0 && uploaded.0.len() == 1001);
        uploaded
    };
    let (before, n_bytes) = ship("alice", 1);
    assert!(n_bytes > 3 << 20);
    assert_eq!(ship("alice", 2), (before.clone(), 0));

    fs::write(source.path().join("small-500"), "edited").unwrap();
    let (after, n_bytes) = ship("alice", 3);
    assert!(n_bytes < 1 << 20, "{n_bytes}");
    assert!(after.keys().filter(|path| before[*path] != after[*path]).eq(["small-500"]));
    assert!(ship("bob", 4).1 > 3 << 20);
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
        let unpacked = Unpacker::new(&outer.path().join("root"))
            .unpack(&archive[..], &mut |path, _| Some(path.to_owned()));
        assert!(unpacked.is_err(), "{entries:?}");
        assert!(!outer.path().join("x").exists());
    }
}

#[test]
fn a_deletion_removes_only_its_own_path_and_follows_no_symlink() {
    let disk = Mutex::new(Disk::new(None, 1 << 30, |_| None));
    let (alice, source) = (User("alice", &disk), directory(&[("was-dir", b"file")]));
    let (copy, outside) =
        (directory(&[("d/gone", b""), ("d/mine", b""), ("was-dir/x", b"")]), directory(&[("x", b"")]));
    symlink(outside.path(), copy.path().join("link")).unwrap();
    let deleted = ["absent/x", "d", "d/gone", "link/x", "was-dir", "was-dir/x"].map(Into::into).into();
    let remote = Remote::new(&alice, 1);
    remote.upload_changes(INPUT, source.path(), &all(source.path()), &deleted).unwrap();
    remote.download(INPUT, copy.path()).unwrap();
    assert!(all(copy.path()).paths().eq(["d", "d/mine", "link", "was-dir"].map(Path::new)));
    assert!(outside.path().join("x").exists());
}

#[test]
fn an_archive_of_another_version_is_not_read() {
    let (disk, copy) = (Mutex::new(Disk::new(None, 1 << 30, |_| None)), tempdir().unwrap());
    let alice = User("alice", &disk);
    upload(&alice, 1, &directory(&[("a", b"1")])).unwrap();
    let remote = Remote::new(&alice, 1);
    let record = remote.read(Operation::GetRecord(INPUT.to_owned())).unwrap();
    let mut chunk = remote.read(Operation::GetChunk(record.try_into().unwrap())).unwrap();
    chunk[0] = ARCHIVE_VERSION + 1;
    remote.write(Operation::PutChunk(Data::from(chunk.clone()))).unwrap();
    remote.write(Operation::PutRecord("newer".to_owned(), Data::from(hash(&chunk).to_vec()))).unwrap();
    assert!(matches!(remote.download("newer", copy.path()), Err(ShipError::Version(_))));
    assert!(all(copy.path()).is_empty());
}

#[test]
fn a_full_disk_refuses_uploads() {
    let disk = Mutex::new(Disk::new(None, 1 << 30, |_| Some("3 MB free".to_owned())));
    let error = upload(&User("alice", &disk), 1, &directory(&[("a", b"a")])).unwrap_err();
    assert!(error.to_string().contains("its disk has 3 MB free"), "{error}");
}

#[test]
fn space_is_bounded_and_reclaimed_once_no_job_needs_it() {
    let disk = Mutex::new(Disk::new(None, 300 << 10, |_| None));
    let (alice, bob) = (User("alice", &disk), User("bob", &disk));
    let [first, second] = [1, 2].map(|seed| directory(&[("a", &noise(seed, 100 << 10))]));
    let now =
        first.path().metadata().unwrap().modified().unwrap().duration_since(std::time::UNIX_EPOCH).unwrap();
    let day = |n: u64| Time::EPOCH + Duration::from_secs(n * 86400);
    let sweep_at = |active: &[_], elapsed: u64, by_date: u64| {
        disk.lock()
            .unwrap()
            .sweep(active, Clocks { monotonic: day(elapsed), wall: day(by_date) + now })
            .unwrap()
    };
    let sweep = |active: &[_], days: u64| sweep_at(active, days, days);
    upload(&alice, 1, &first).unwrap();
    Remote::new(&alice, 1).mark(DISCARDED).unwrap();
    sweep(&[("alice".to_owned(), 1)], 0);
    upload(&bob, 2, &second).unwrap();
    assert!(matches!(upload(&alice, 2, &second), Err(ShipError::Store(StoreError::Full { .. }))));
    sweep(&[], 0);
    upload(&alice, 2, &second).unwrap();

    sweep(&[("alice".to_owned(), 2)], 6);
    let n_records = || [&alice, &bob].map(|user| usize::from(Remote::new(user, 2).has(INPUT).unwrap()));
    sweep_at(&[], 6, 400);
    assert_eq!(n_records(), [1, 1], "the clock is wrong");
    sweep(&[], 8);
    assert_eq!(n_records(), [1, 0]);
}

#[test]
fn a_new_master_gets_copies_that_expire_with_the_originals() {
    let [old, new, full] = [1 << 30, 1 << 30, 1].map(|limit| Mutex::new(Disk::new(None, limit, |_| None)));
    let copy = tempdir().unwrap();
    upload(&User("alice", &old), 1, &directory(&[("a", b"1")])).unwrap();
    old.lock()
        .unwrap()
        .sweep(&[("alice".to_owned(), 1)], Clocks { monotonic: Time::EPOCH, wall: Time::EPOCH })
        .unwrap();

    let masters = [("down", None), ("full", Some(&full)), ("new", Some(&new)), ("old", Some(&old))];
    let lagging = repair(&BTreeMap::from(masters.map(|(name, disk)| (name.to_owned(), disk))));
    assert_eq!(Vec::from_iter(lagging), ["down", "full"]);
    Remote::new(&User("alice", &new), 1).download(INPUT, copy.path()).unwrap();
    assert_eq!(fs::read(copy.path().join("a")).unwrap(), b"1");
    assert_eq!(new.lock().unwrap().summaries(None).unwrap()[0].modified, std::time::UNIX_EPOCH);
}

#[test]
fn a_record_is_not_stored_without_its_chunks() {
    let disk = Mutex::new(Disk::new(None, 1 << 30, |_| None));
    let record = Operation::PutRecord(INPUT.to_owned(), Data::from(hash(b"lost").to_vec()));
    assert_eq!(Remote::new(&User("alice", &disk), 1).call(record).unwrap(), Reply::Missing);
}

#[test]
fn an_oversized_file_does_not_keep_the_others_back() {
    let root = directory(&[("small", b"1")]);
    fs::File::create(root.path().join("large")).unwrap().set_len(1 << 20).unwrap();
    let mut tree = all(root.path());
    assert!(matches!(tree.remove_unshippable(root.path(), 1 << 20)[..], [(_, ShipError::TooLarge { .. })]));
    assert!(tree.paths().eq([Path::new("small")]));
}

#[test]
fn a_team_has_one_limit_for_all_its_members() {
    let disk = Mutex::new(Disk::new(None, 1 << 30, |_| None));
    let upload = |user, team, seed| {
        let root = directory(&[("a", &noise(seed, 200 << 10))]);
        Remote::new(&User(user, &disk), seed.into()).with_role(team).upload(
            INPUT,
            root.path(),
            &all(root.path()),
        )
    };
    upload("alice", "eng", 1).unwrap();
    upload("bob", "lab", 2).unwrap();
    // The usage is measured again.
    disk.lock().unwrap().sweep(&[], Clocks { monotonic: Time::EPOCH, wall: Time::EPOCH }).unwrap();
    assert!(matches!(upload("bob", "eng", 3), Err(ShipError::Store(StoreError::TeamFull { .. }))));
    let bob = User("bob", &disk);
    for (team, record) in [("lab", "team-1"), ("ops", "wanted")] {
        let marked = Remote::new(&bob, 2).with_role(team).mark(record);
        assert!(
            matches!(marked, Err(ShipError::Store(StoreError::Invalid))),
            "another team would be charged"
        );
    }
}

#[test]
fn a_save_takes_the_place_of_the_previous_one() {
    let (disk, root, copy) =
        (Mutex::new(Disk::new(None, 1 << 30, |_| None)), tempdir().unwrap(), tempdir().unwrap());
    let alice = User("alice", &disk);
    let (remote, file) = (Remote::new(&alice, 1).with_role("eng"), root.path().join("checkpoint"));
    let name = |sequence| ArchiveName { kind: ArchiveKind::Save, sequence, ..ArchiveName::default() };
    for n in 0..10 {
        fs::write(&file, noise(n, 100 << 10)).unwrap();
        remote.upload(&name(n).to_string(), root.path(), &all(root.path())).unwrap();
    }
    fs::write(&file, noise(10, 900 << 10)).unwrap();
    assert!(remote.upload(&name(10).to_string(), root.path(), &all(root.path())).is_err());
    let small = directory(&[("a", &noise(11, 120 << 10))]);
    let other = Remote::new(&alice, 2).with_role("eng");
    other.upload(INPUT, small.path(), &all(small.path())).expect("the failed upload takes no space");
    disk.lock().unwrap().sweep(&[], Clocks { monotonic: Time::EPOCH, wall: Time::EPOCH }).unwrap();
    assert_eq!(remote.archives().unwrap(), [name(9)]);
    remote.download(&name(9).to_string(), copy.path()).unwrap();
    assert!(fs::read(copy.path().join("checkpoint")).unwrap() == noise(9, 100 << 10));
}

#[test]
fn a_long_list_of_chunks_is_continued() {
    for n_chunks in [0_u32, 20_479, 20_480, 50_000] {
        let data = Vec::from_iter((0..n_chunks).map(|it| hash(&it.to_le_bytes())));
        let mut lists = BTreeMap::new();
        let Ok(record) = Manifest::write(&data, |it| {
            lists.insert(hash(&it), it);
            Ok::<_, !>(())
        });
        assert!(lists.values().chain([&record]).all(|it| it.len() <= crate::protocol::OBJECT_BYTES_MAX));
        let Ok(read) = Manifest::read(&record, 10 << 30, |it| Ok::<_, !>(lists.remove(it)));
        assert!(read.unwrap().data == data && lists.is_empty());
    }
}
