//! Builds container images and serves them from an in-process registry.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};

use flate2::Compression;
use flate2::write::GzEncoder;
use ring::digest::{SHA256, digest};
use serde_json::json;

const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const CONFIG: &str = "application/vnd.docker.container.image.v1+json";
const LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";

/// Returns the paths of the given host programs and their shared libraries.
pub fn programs(paths: &[&str]) -> io::Result<BTreeSet<String>> {
    let mut files = BTreeSet::new();
    for path in paths {
        files.insert((*path).to_owned());
        let needed = Command::new("ldd").arg(path).output()?.stdout;
        let needed = String::from_utf8_lossy(&needed).into_owned();
        files.extend(needed.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned));
    }
    Ok(files)
}

/// Builds an image layer from the host files `files`, plus one file that holds `content`.
pub fn layer(files: &BTreeSet<String>, content: &[u8]) -> io::Result<Vec<u8>> {
    // Use the gzip format that registries serve, but without compression.
    let mut layer = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::none()));
    for path in files {
        layer.append_path_with_name(fs::canonicalize(path)?, path.trim_start_matches('/'))?;
    }
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    let name = hash(content);
    layer.append_data(&mut header, Path::new("data").join(&name[..8]), content)?;
    layer.into_inner()?.finish()
}

fn hash(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The media type and body served at each URL path.
type Documents = BTreeMap<String, (&'static str, Arc<Vec<u8>>)>;

/// An in-memory image registry.
pub struct Registry {
    /// The listen address.
    pub address: SocketAddr,
    documents: Arc<Mutex<Documents>>,
}

impl Registry {
    /// Starts a registry without images.
    pub fn start() -> io::Result<Registry> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let registry = Registry { address: listener.local_addr()?, documents: Arc::default() };
        let documents = registry.documents.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let documents = documents.clone();
                // The client may disconnect early.
                std::thread::spawn(move || drop(serve(stream, &documents)));
            }
        });
        Ok(registry)
    }

    /// Adds the image `NAME:1`.
    pub fn add(&self, name: &str, layers: Vec<Vec<u8>>) {
        let named = |kind, bytes: Vec<u8>| (format!("sha256:{}", hash(&bytes)), kind, bytes);
        let described = |(digest, kind, bytes): &(String, &'static str, Vec<u8>)| json!({ "mediaType": kind, "size": bytes.len(), "digest": digest });
        let layers: Vec<_> = layers.into_iter().map(|layer| named(LAYER, layer)).collect();
        let ids: Vec<&String> = layers.iter().map(|(digest, ..)| digest).collect();
        let config = json!({
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }, "os": "linux",
            "config": { "Env": ["PATH=/bin:/usr/bin"] }, "rootfs": { "type": "layers", "diff_ids": ids },
        });
        let config = named(CONFIG, config.to_string().into_bytes());
        let manifest = json!({
            "schemaVersion": 2, "mediaType": MANIFEST, "config": described(&config),
            "layers": layers.iter().map(described).collect::<Vec<_>>(),
        });
        let blobs = layers.into_iter().chain([config]);
        let blobs = blobs.map(|(digest, kind, bytes)| (format!("/v2/{name}/blobs/{digest}"), kind, bytes));
        let manifest = (format!("/v2/{name}/manifests/1"), MANIFEST, manifest.to_string().into_bytes());
        let mut documents = self.documents.lock().unwrap_or_else(PoisonError::into_inner);
        for (path, kind, bytes) in blobs.chain([manifest]) {
            documents.insert(path, (kind, Arc::new(bytes)));
        }
    }

    /// Removes all images.
    pub fn clear(&self) {
        self.documents.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

fn serve(mut stream: TcpStream, documents: &Mutex<Documents>) -> io::Result<()> {
    let mut requests = BufReader::new(stream.try_clone()?).lines();
    while let Some(request) = requests.next().transpose()? {
        for line in requests.by_ref() {
            if line?.is_empty() {
                break;
            }
        }
        let path = request.split(' ').nth(1).unwrap_or_default();
        let found = documents.lock().unwrap_or_else(PoisonError::into_inner).get(path).cloned();
        let status = if found.is_some() || path == "/v2/" { "200 OK" } else { "404 Not Found" };
        let (kind, body) = found.unwrap_or(("text/plain", Arc::default()));
        let length = body.len();
        write!(stream, "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\r\n")?;
        if !request.starts_with("HEAD") {
            stream.write_all(&body)?;
        }
    }
    Ok(())
}
