//! Generates the table of the book's files.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../../docs");
    let (docs, mut rows) = (Path::new("../../docs").canonicalize()?, Vec::new());
    let mut directories = vec![docs.clone()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let name = path.strip_prefix(&docs)?.to_owned();
            // This page consists of an include directive of mdBook.
            let path =
                if name == Path::new("libprocess.md") { docs.join("../libprocess/README.md") } else { path };
            if path.is_dir() {
                directories.push(path);
            } else {
                rows.push(format!("({name:?}, include_bytes!({path:?})),"));
            }
        }
    }
    rows.sort();
    let table = PathBuf::from(std::env::var("OUT_DIR")?).join("files.rs");
    Ok(fs::write(table, format!("&[{}]", rows.join("\n")))?)
}
