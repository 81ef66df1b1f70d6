//! Images for tests.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

/// A two-layer image built from the host's shell. The second layer deletes one file of the first and replaces
/// another.
pub struct TestImage {
    /// Uncompressed tar archives, lowest first.
    pub layers: [Vec<u8>; 2],
    /// The image configuration, as in the OCI image specification.
    pub config: Value,
}

impl Default for TestImage {
    fn default() -> TestImage {
        TestImage::with(&["/bin/sh", "/bin/cat", "/bin/ls", "/bin/sleep", "/usr/bin/id", "/bin/touch"])
    }
}

impl TestImage {
    /// An image with these programs.
    pub fn with(programs: &[&str]) -> TestImage {
        let programs = programs.iter().map(|path| (*path).to_owned());
        let mut files: BTreeSet<String> = programs.collect();
        for program in files.clone() {
            let needed = Command::new("ldd").arg(&program).output().expect("ldd runs").stdout;
            let needed = String::from_utf8_lossy(&needed).into_owned();
            files.extend(needed.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned));
        }
        let mut first = tar::Builder::new(Vec::new());
        for path in &files {
            let real = fs::canonicalize(path).expect("it is there");
            first.append_path_with_name(real, path.trim_start_matches('/')).expect("added");
        }
        let mut second = tar::Builder::new(Vec::new());
        for (name, text, is_first) in [
            ("etc/old", "old", true),
            ("etc/name", "one", true),
            ("etc/name", "two", false),
            ("etc/.wh.old", "", false),
        ] {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            let to = if is_first { &mut first } else { &mut second };
            to.append_data(&mut header, name, text.as_bytes()).expect("added");
        }
        let config = json!({ "config": {
            "Env": ["PATH=/bin:/usr/bin", "COLOR=of the image"], "Entrypoint": null, "Cmd": ["/bin/cat", "/etc/name"], "WorkingDir": "",
        } });
        TestImage {
            layers: [first.into_inner().expect("whole"), second.into_inner().expect("whole")],
            config,
        }
    }

    /// Writes the image in `docker save` format.
    pub fn save(&self, path: &Path) {
        let mut archive = tar::Builder::new(fs::File::create(path).expect("made"));
        let manifest = json!([{ "Config": "config.json", "RepoTags": ["test:1"], "Layers": ["a/layer.tar", "b/layer.tar"] }]);
        let files = [
            ("manifest.json", manifest.to_string().into_bytes()),
            ("config.json", self.config.to_string().into_bytes()),
            ("a/layer.tar", self.layers[0].clone()),
            ("b/layer.tar", self.layers[1].clone()),
        ];
        for (name, bytes) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            archive.append_data(&mut header, name, &*bytes).expect("added");
        }
        archive.finish().expect("whole");
    }
}
