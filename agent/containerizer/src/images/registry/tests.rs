//! Pulls from scripted registries.

use std::collections::BTreeSet;
use std::fs;

use mesos_api::error::with_causes;
use serde_json::json;

use super::*;
use crate::images::DockerConfig;
use crate::images::ImageSettings;
use crate::images::http::test_server::{Request, response, serve};
use crate::images::stack::LayerStack;
use crate::plan::Image;

/// The documents of `test:1` by their paths: an index, a manifest, a config and a repeated layer.
fn documents() -> BTreeMap<String, Vec<u8>> {
    let mut documents = BTreeMap::new();
    let mut add = |kind: &str, bytes: Vec<u8>| {
        let (digest, size) = (format!("sha256:{}", hash_of(&bytes)), bytes.len());
        documents.insert(format!("/v2/test/{kind}/{digest}"), bytes);
        json!({ "digest": digest, "size": size })
    };
    let (mut layer, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size(2);
    layer.append_data(&mut header, "file", &b"hi"[..]).unwrap();
    let layer = add("blobs", layer.into_inner().unwrap());
    let config = add("blobs", br#"{"config": {"Cmd": ["/file"]}}"#.to_vec());
    let manifest = add("manifests", json!({ "config": config, "layers": [layer, layer] }).to_string().into());
    documents.insert("/v2/test/manifests/1".into(), json!({ "manifests": [manifest] }).to_string().into());
    documents
}

fn document(request: &Request) -> Vec<u8> {
    documents().get(&request.target).map_or_else(|| response(404, "", b""), |body| response(200, "", body))
}

/// Pulls `test:1` into an empty store, and checks its content.
fn pull(host: &str, accounts: Option<DockerConfig>) -> Result<Image, PullError> {
    let (directory, reference) = (tempfile::tempdir().unwrap(), "test:1".parse().unwrap());
    let registry = format!("http://{host}");
    let store =
        Store::new(ImageSettings { registry, accounts, ..ImageSettings::in_directory(directory.path()) });
    let image = store.pull(&reference, None, &Progress::default())?;
    let stack = LayerStack::new(image.layers.iter().map(|it| store.settings.store.join("layers").join(it)));
    assert_eq!(io::read_to_string(stack.open(Path::new("/file")).unwrap().unwrap()).unwrap(), "hi");
    assert_eq!(store.find(&reference).as_ref(), Some(&image));
    Ok(Image::clone(&image))
}

#[test]
fn a_busy_registry_is_retried_and_a_repeated_layer_gets_two_names() {
    let mut asked = BTreeSet::new();
    let host =
        serve(move |it| if asked.insert(it.target.clone()) { response(503, "", b"") } else { document(it) });
    let image = pull(&host, None).unwrap();
    assert_eq!(image.runtime.cmd, ["/file"]);
    assert_ne!(image.layers[0], image.layers[1]);
}

#[test]
fn an_expired_token_is_renewed_with_the_current_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_owned();
    let log_in = move |host: &str, n: u32| {
        fs::write(&path, json!({ host: { "auth": n.to_string() } }).to_string()).unwrap()
    };
    let (mut n, rotate) = (0, log_in.clone());
    let host = serve(move |request| {
        let (host, authorization) = (request.header("host"), request.header("authorization"));
        if request.target == "/token?service=r&scope=repository%3Atest%3Apull"
            && authorization == format!("Basic {n}")
        {
            return response(200, "", json!({ "access_token": n.to_string() }).to_string().as_bytes());
        }
        if authorization != format!("Bearer {n}") {
            return response(
                401,
                &format!("WWW-Authenticate: bearer Realm=\"http://{host}/token\", service=r\r\n"),
                b"",
            );
        }
        // The token and the password expire with each document that precedes the layers.
        if n < 3 {
            n += 1;
            rotate(host, n);
        }
        document(request)
    });
    assert!(matches!(pull(&host, None), Err(PullError::Registry { source: RegistryError::NoToken, .. })));
    log_in(&host, 0);
    pull(&host, Some(DockerConfig::File(file.path().to_owned()))).unwrap();
}

#[test]
fn a_redirected_download_is_resumed_without_the_credentials() {
    let storage = serve(|request| {
        assert_eq!(request.header("authorization"), "");
        let offset = request.header("range").trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap_or(0);
        let mut bytes =
            response(if offset > 0 { 206 } else { 200 }, "", &documents()[&request.target][offset..]);
        bytes.truncate(400);
        bytes
    });
    let host = serve(move |it| response(307, &format!("Location: http://{storage}{}\r\n", it.target), b""));
    assert_eq!(pull(&format!("ann:secret@{host}"), None).unwrap().layers.len(), 2);
}

#[test]
fn every_digest_is_verified() {
    for (path, mut body) in documents().into_iter().filter(|(path, _)| path.contains("sha256")) {
        body[0] ^= 1;
        let host = serve(move |it| if it.target == path { response(200, "", &body) } else { document(it) });
        let error = pull(&host, None).unwrap_err();
        assert!(
            matches!(error, PullError::Registry { source: RegistryError::DigestMismatch { .. }, .. }),
            "{error:?}"
        );
    }
}

#[test]
fn a_missing_image_is_reported_without_the_password() {
    let host = serve(|_| response(404, "", b""));
    assert_eq!(
        with_causes(&pull(&format!("ann:secret@{host}"), None).unwrap_err()),
        format!("cannot pull the image `test:1` from http://***@{host}/v2/test: there is no such image")
    );
}
