//! Compresses the web UI's assets and generates the table from which they are served.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=assets");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let mut files = BTreeMap::new();
    read(Path::new("assets"), "", &mut files)?;
    let mut hasher = DefaultHasher::new();
    files.hash(&mut hasher);
    let mut table = format!("pub(crate) const VERSION: &str = \"{:016x}\";\n", hasher.finish());
    table.push_str("pub(crate) static FILES: &[(&str, &[u8])] = &[\n");
    for (n, (name, content)) in files.iter().enumerate() {
        let packed = out.join(format!("{n}.gz"));
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(content)?;
        fs::write(&packed, encoder.finish()?)?;
        writeln!(table, "    ({name:?}, include_bytes!({packed:?})),")?;
    }
    table.push_str("];\n");
    fs::write(out.join("files.rs"), table)?;
    Ok(())
}

/// Recursively reads the files under `dir`, prepending `prefix` to their names.
fn read(dir: &Path, prefix: &str, files: &mut BTreeMap<String, Vec<u8>>) -> Result<(), Box<dyn Error>> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            read(&entry.path(), &format!("{name}/"), files)?;
        } else {
            files.insert(name, fs::read(entry.path())?);
        }
    }
    Ok(())
}
