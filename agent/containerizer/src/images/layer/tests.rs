//! Unpacks handwritten layers, and compares generated images with `umoci`.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;
use tempfile::{TempDir, tempdir};

use super::*;
use crate::images::copy;
use crate::images::digest::hash_of;

/// Builds a layer from words: `file`, `directory/`, `symlink>target`, `hardlink=target`, `fifo|` and `device%`. The
/// content and the attributes of each entry derive from `seed` plus its position.
fn tar(words: &str, seed: u64) -> Vec<u8> {
    use tar::EntryType::{Char, Directory, Fifo, Link, Regular, Symlink};
    let mut builder = tar::Builder::new(Vec::new());
    for (word, n) in words.split_whitespace().zip(seed..) {
        let (path, link) = word.split_once(['>', '=', '|', '%']).unwrap_or((word, ""));
        let kind = match word[path.len()..].chars().next() {
            Some('>') => Symlink,
            Some('=') => Link,
            Some('|') => Fifo,
            Some(_) => Char,
            None if path.ends_with('/') => Directory,
            None => Regular,
        };
        let data = if kind == Regular { n.to_string() } else { String::new() };
        // Version 2, with CAP_DAC_OVERRIDE and CAP_FOWNER, whose bits form a newline.
        let capabilities = [[1, 0, 0, 2], [b'\n', 0, 0, 0], [0; 4], [0; 4], [0; 4]].concat();
        let mut records = vec![("path", path.as_bytes())];
        match (kind, n % 3) {
            (Regular | Directory, 1) => records.push(("SCHILY.xattr.user.note", b"a\nb=c")),
            (Regular, 2) => records
                .extend([("SCHILY.xattr.security.capability", &capabilities[..]), ("mtime", &b"7.25"[..])]),
            _ => {}
        }
        builder.append_pax_extensions(records).unwrap();
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(kind);
        header.set_link_name_literal(link).unwrap();
        header.set_mode([0o1777, 0o755, 0o4750, 0o400, 0][n as usize % 5]);
        header.set_uid(n % 4 * 1_000_000);
        header.set_gid(n);
        header.set_mtime(1000 + n);
        header.set_device_major(1).unwrap();
        header.set_device_minor(3).unwrap();
        header.set_size(data.len() as u64);
        builder.append_data(&mut header, "overridden", data.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn tars(layers: &[impl AsRef<str>]) -> Vec<Vec<u8>> {
    layers.iter().zip(0..).map(|(words, n)| tar(words.as_ref(), 100 * n)).collect()
}

/// Unpacks the layers into `0`, `1` and so on, and flattens them into `copy`.
fn unpack_all(layers: &[Vec<u8>]) -> io::Result<TempDir> {
    let (directory, mut lower) = (tempdir()?, Vec::new());
    for (n, layer) in layers.iter().enumerate() {
        let to = directory.path().join(n.to_string());
        unpack(decompress(&layer[..])?, &lower, &to, None)?;
        lower.push(to);
    }
    fs::create_dir(directory.path().join("copy"))?;
    copy(lower.into_iter(), &directory.path().join("copy"))?;
    Ok(directory)
}

/// Describes every file below `root`. The modification time of an implied directory is unspecified.
fn listing(root: &Path) -> BTreeMap<String, String> {
    let (mut files, mut directories) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(directory) = directories.pop() {
        for path in fs::read_dir(directory).unwrap().map(|it| it.unwrap().path()) {
            let metadata = fs::symlink_metadata(&path).unwrap();
            let mut attributes = Attributes::read(&path, &metadata).unwrap();
            if metadata.is_dir() {
                attributes.mtime = Default::default();
                directories.push(path.clone());
            }
            let (data, link) =
                (metadata.is_file().then(|| fs::read_to_string(&path).unwrap()), fs::read_link(&path).ok());
            let name = path.strip_prefix(root).unwrap().display().to_string();
            files.insert(name, format!("{} {data:?} {link:?} {attributes:?}", metadata.rdev()));
        }
    }
    files
}

#[test]
fn a_layer_is_applied_to_its_lower_layers() {
    for (lower, upper, expected) in [
        ("d/old", ".wh.d d/ d/new", "d d/new"),
        ("d/old", "d/new .wh.d", "d d/new"),
        ("d/e/old", "d/e/new d/.wh..wh..opq", "d d/e d/e/new"),
        ("d/e/old", "d d/e/", "d d/e"),
        ("d/old", "d/.wh.old .wh.d missing/.wh.x", ""),
        ("old", "new .wh..wh..opq", "new"),
        ("usr/lib/old lib>usr/lib", "lib/new lib/.wh.old", "lib usr usr/lib usr/lib/new"),
        ("old", "new=/old .wh.old", "new"),
        ("", ".wh..wh.plnk/1 a=.wh..wh.plnk/1 a=a", "a"),
        ("up>../.. root>/", "up/a root/b ./c/../d", "a b d root up"),
    ] {
        let unpacked = unpack_all(&tars(&[lower, upper])).unwrap();
        let names: Vec<_> = listing(&unpacked.path().join("copy")).into_keys().collect();
        assert_eq!(names.join(" "), expected, "{upper}");
    }
}

#[test]
fn implied_directories_and_hard_links_keep_their_attributes() {
    let unpacked = unpack_all(&tars(&["tmp/ tmp/a", "tmp/new/b=tmp/a"])).unwrap();
    let stat = |path: &str| fs::metadata(unpacked.path().join("copy").join(path)).unwrap();
    assert_eq!((stat("tmp").mode(), stat("tmp").mtime(), stat("tmp/new").mode()), (0o41777, 1000, 0o40755));
    assert_eq!((stat("tmp/new/b").ino(), stat("tmp/new/b").mtime()), (stat("tmp/a").ino(), 1001));
}

#[test]
fn a_directory_keeps_its_time_whatever_the_order_of_its_entries() {
    let unpacked = unpack_all(&tars(&["a/ a/b/ l>a/b a/b/x a/y c l/z a/b/w a/.wh.v a/u"])).unwrap();
    let mtime = |path: &str| fs::metadata(unpacked.path().join("0").join(path)).unwrap().mtime();
    assert_eq!([mtime("a"), mtime("a/b")], [1000, 1001]);
}

#[test]
fn a_magic_number_that_arrives_in_pieces_is_detected() {
    let packed = zstd::encode_all(&b"text"[..], 1).unwrap();
    let (first, rest) = packed.split_at(1);
    assert_eq!(io::read_to_string(decompress(first.chain(rest)).unwrap()).unwrap(), "text");
}

#[test]
fn malicious_and_truncated_layers_are_refused() {
    let (deep, long) = ("d/".repeat(300), "./".repeat(1 << 19));
    for words in
        ["../out", ".wh...", "d/ d/.wh.", "a=/etc/passwd", "etc>/etc a=etc/passwd", "l>l l/a", &deep, &long]
    {
        assert!(unpack_all(&tars(&[words])).is_err(), "{words:.40}");
    }
    let cut = |length: usize| unpack_all(&[tar("file", 30)[..length].to_vec()]).is_ok();
    assert_eq!([1100, 1537, 1538].map(cut), [false, false, true]);
}

#[test]
fn a_layer_with_a_wrong_crc_is_refused() {
    let mut packed = Vec::new();
    flate2::read::GzEncoder::new(&tar("file", 0)[..], flate2::Compression::fast())
        .read_to_end(&mut packed)
        .unwrap();
    unpack_all(std::slice::from_ref(&packed)).unwrap();
    let crc = packed.len() - 8;
    packed[crc] ^= 1;
    unpack_all(&[packed]).unwrap_err();
}

#[test]
fn sparse_files_and_long_names_of_gnu_tar_are_restored() {
    use std::os::unix::fs::FileExt;
    let (directory, name) = (tempdir().unwrap(), "n".repeat(150));
    let file = File::create(directory.path().join(&name)).unwrap();
    (1..9).for_each(|n| file.write_all_at(b"data", n << 14).unwrap());
    file.set_len(1 << 18).unwrap();
    for format in ["-Hgnu", "--sparse-version=0.0", "--sparse-version=0.1", "--sparse-version=1.0"] {
        let tar = Command::new("tar")
            .args(["-cS", format, &name])
            .args((format != "-Hgnu").then_some("-Hpax"))
            .current_dir(&directory)
            .output()
            .unwrap();
        let unpacked = unpack_all(&[tar.stdout]).unwrap();
        let read = |directory: &Path| fs::read(directory.join(&name)).unwrap();
        assert!(read(&unpacked.path().join("copy")) == read(directory.path()), "{format}");
    }
}

/// Returns the files that `umoci` unpacks, or `None` if it rejects the image.
fn umoci(layers: &[Vec<u8>]) -> Option<BTreeMap<String, String>> {
    let directory = tempdir().unwrap();
    let write = |path: &str, bytes: &[u8]| fs::write(directory.path().join(path), bytes).unwrap();
    fs::create_dir_all(directory.path().join("blobs/sha256")).unwrap();
    let blob = |kind: &str, bytes: &[u8]| {
        write(&format!("blobs/sha256/{}", hash_of(bytes)), bytes);
        let (kind, digest) =
            (format!("application/vnd.oci.image.{kind}"), format!("sha256:{}", hash_of(bytes)));
        json!({ "mediaType": kind, "digest": digest, "size": bytes.len() })
    };
    let layers: Vec<_> = layers.iter().map(|it| blob("layer.v1.tar", it)).collect();
    let ids: Vec<_> = layers.iter().map(|it| &it["digest"]).collect();
    let config = json!({ "os": "linux", "rootfs": { "type": "layers", "diff_ids": ids } });
    let config = blob("config.v1+json", config.to_string().as_bytes());
    let manifest = json!({ "schemaVersion": 2, "config": config, "layers": layers });
    let mut manifest = blob("manifest.v1+json", manifest.to_string().as_bytes());
    manifest["annotations"] = json!({ "org.opencontainers.image.ref.name": "latest" });
    write("index.json", json!({ "schemaVersion": 2, "manifests": [manifest] }).to_string().as_bytes());
    write("oci-layout", br#"{"imageLayoutVersion": "1.0.0"}"#);
    let output =
        Command::new("umoci").args(["raw", "unpack", "--image=.", "root"]).current_dir(&directory).output();
    output.expect("this test needs umoci").status.success().then(|| listing(&directory.path().join("root")))
}

/// Few names, so that entries collide. `a`, `b` and `l` usually lead to directories, so that most images are valid.
fn words() -> impl Strategy<Value = String> {
    let one_of = |words: &'static str| select(words.split(' ').collect::<Vec<_>>());
    let last = prop_oneof![
        8 => one_of("a/ b/ f g f/ f/ g| g% g>f"),
        4 => one_of(".wh.a .wh.b .wh.f .wh.l .wh..wh..opq"),
        3 => one_of("l>a l>/b l>../a/b l>. l>/missing l/"),
        2 => one_of("a b>/a f=a/f g=/l/f g=b/g f=l"),
    ];
    let word = (one_of(" ./ /"), vec(one_of("a/ b/ l/"), 0..3), last);
    vec(word.prop_map(|(start, parents, last)| format!("{start}{}{last}", parents.concat())), 0..8)
        .prop_map(|it| it.join(" "))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    /// `PROPTEST_CASES=1000` compares more images.
    #[test]
    #[ignore = "needs root: cargo xtask privileged"]
    fn both_backends_give_the_same_files_as_umoci(words in vec(words(), 1..5), repeats in any::<bool>()) {
        let mut layers = tars(&words);
        layers.extend(repeats.then(|| layers[0].clone()));
        layers.insert(0, tar("a/ a/f a/b/ a/b/g b/ b/g l>a", 900));
        let Some(expected) = umoci(&layers) else { return Err(TestCaseError::reject("invalid image")) };
        let unpacked = unpack_all(&layers).unwrap();
        let root = unpacked.path().join("copy");
        let copied = listing(&root);
        let lower: Vec<_> = (0..layers.len()).rev().map(|n| format!("{}/{n}", unpacked.path().display())).collect();
        let options = format!("lowerdir={}", lower.join(":"));
        mount(Some("overlay"), &root, Some("overlay"), MsFlags::MS_RDONLY, Some(options.as_str())).unwrap();
        let mounted = listing(&root);
        umount2(&root, MntFlags::MNT_DETACH).unwrap();
        for name in expected.keys().chain(mounted.keys()).chain(copied.keys()) {
            prop_assert_eq!(mounted.get(name), expected.get(name), "overlay: {}", name);
            if expected.get(name).is_some_and(|it| !it.starts_with("0 ")) {
                prop_assert!(fs::metadata(root.join(name)).unwrap().is_file(), "a device was copied");
            } else {
                prop_assert_eq!(copied.get(name), expected.get(name), "copy: {}", name);
            }
        }
    }
}
