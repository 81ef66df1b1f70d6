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

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// The media type of a layer that is compressed with gzip.
pub const GZIP_LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
/// The media type of a layer that is compressed with zstd.
pub const ZSTD_LAYER: &str = "application/vnd.oci.image.layer.v1.tar+zstd";

/// A compressed layer.
#[derive(Clone)]
pub struct Layer {
    /// Its media type.
    pub kind: &'static str,
    /// The compressed archive.
    pub blob: Vec<u8>,
    /// The SHA-256 of the uncompressed archive, in hex.
    pub diff_id: String,
}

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
pub fn layer(files: &BTreeSet<String>, content: &[u8]) -> io::Result<Layer> {
    let mut layer = tar::Builder::new(Vec::new());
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
    let archive = layer.into_inner()?;
    let mut blob = GzEncoder::new(Vec::new(), Compression::fast());
    blob.write_all(&archive)?;
    Ok(Layer { kind: GZIP_LAYER, blob: blob.finish()?, diff_id: hash(&archive) })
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
    pub fn add(&self, name: &str, layers: Vec<Layer>) {
        let named = |kind, bytes: Vec<u8>| (format!("sha256:{}", hash(&bytes)), kind, bytes);
        let described = |(digest, kind, bytes): &(String, &'static str, Vec<u8>)| json!({ "mediaType": kind, "size": bytes.len(), "digest": digest });
        let ids: Vec<_> = layers.iter().map(|layer| format!("sha256:{}", layer.diff_id)).collect();
        let layers: Vec<_> = layers.into_iter().map(|layer| named(layer.kind, layer.blob)).collect();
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
        let manifest = manifest.to_string().into_bytes();
        let versions = ["1".to_owned(), format!("sha256:{}", hash(&manifest))];
        let manifests =
            versions.map(|version| (format!("/v2/{name}/manifests/{version}"), MANIFEST, manifest.clone()));
        let mut documents = self.documents.lock().unwrap_or_else(PoisonError::into_inner);
        for (path, kind, bytes) in blobs.chain(manifests) {
            documents.insert(path, (kind, Arc::new(bytes)));
        }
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
