//! The agent pulls from Debian's `docker-registry`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesos_api::v1::command_info::Uri;
use mesos_testkit::{Cluster, Daemon, SOON, TEAM, capture, eventually, free_port, shared_dir};
use serde_json::{Value, json};

use super::docker::ACCOUNT;
use super::{Framework, TestImage, cluster_with, container, described, require};

/// Starts a registry and returns it with its host. All registries share the same storage.
pub(crate) fn registry(directory: &Path, has_tls: bool, has_accounts: bool) -> (Daemon, String) {
    let host = format!("127.0.0.1:{}", free_port());
    let mut settings = json!({ "version": "0.1", "http": { "addr": host },
        "storage": { "filesystem": { "rootdirectory": directory.join("images") } } });
    if has_tls {
        settings["http"]["tls"] =
            json!({ "certificate": directory.join("certificate"), "key": directory.join("key") });
    }
    if has_accounts {
        settings["auth"] = json!({ "htpasswd": { "realm": "test", "path": directory.join("accounts") } });
    }
    let file = directory.join(&host);
    fs::write(&file, settings.to_string()).expect("written");
    let mut command = Command::new("docker-registry");
    let daemon = Daemon::start(command.arg("serve").arg(file).stdout(Stdio::null()).stderr(Stdio::null()));
    eventually(SOON, "the registry listens", || TcpStream::connect(&host).is_ok());
    (daemon, host)
}

fn output(command: &mut Command) -> Vec<u8> {
    let done = command.output().expect("it runs");
    assert!(done.status.success(), "{command:?}: {done:?}");
    done.stdout
}

/// Writes a self-signed certificate for the loopback address. As with `openssl req -x509`, it is marked as a CA.
fn self_sign(directory: &Path, certificate: &str, key: &str) {
    let mut parameters = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let pair = rcgen::KeyPair::generate().expect("a key");
    fs::write(directory.join(certificate), parameters.self_signed(&pair).expect("signed").pem())
        .expect("written");
    fs::write(directory.join(key), pair.serialize_pem()).expect("written");
}

fn image_for_jobs() -> TestImage {
    let mut image = TestImage::with(&["/bin/sh"]);
    // A job gets its home directory in `/tmp`, which the test image lacks.
    let mut tmp = tar::Header::new_gnu();
    tmp.set_path("tmp").expect("a path");
    tmp.set_entry_type(tar::EntryType::Directory);
    tmp.set_mode(0o1777);
    tmp.set_uid(0);
    tmp.set_gid(0);
    tmp.set_size(0);
    tmp.set_cksum();
    image.layers[0].splice(..0, *tmp.as_bytes());
    image
}

/// Pushes `test:1`, with one layer compressed with zstd and the other with gzip.
fn push(directory: &Path, host: &str) {
    push_as(directory, host, &TestImage::with(&["/bin/sh"]), "1");
}

/// Pushes an image as `test:TAG`.
pub(crate) fn push_as(directory: &Path, host: &str, image: &TestImage, tag: &str) {
    let file = directory.join("upload");
    let curl =
        |arguments: &[&str]| output(Command::new("curl").args(["-fsS", "--noproxy", "*"]).args(arguments));
    let put = |uri: &str, kind: &str| {
        curl(&[
            "-XPUT",
            "-H",
            &format!("Content-Type: {kind}"),
            "--data-binary",
            &format!("@{}", file.display()),
            uri,
        ]);
    };
    let blob = |bytes: &[u8], packer: &str, kind: &str| -> Value {
        fs::write(&file, bytes).expect("written");
        let packed = output(Command::new(packer).stdin(fs::File::open(&file).expect("opened")));
        fs::write(&file, &packed).expect("written");
        let digest = format!(
            "sha256:{}",
            String::from_utf8_lossy(&output(Command::new("sha256sum").arg(&file))[..64])
        );
        let place = curl(&["-XPOST", "-w", "%header{location}", &format!("{host}/v2/test/blobs/uploads/")]);
        put(&format!("{}&digest={digest}", String::from_utf8_lossy(&place)), "application/octet-stream");
        json!({ "mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest, "size": packed.len() })
    };
    let kind = "application/vnd.oci.image.manifest.v1+json";
    let config = blob(image.config.to_string().as_bytes(), "cat", "config.v1+json");
    let layers = [
        blob(&image.layers[0], "zstd", "layer.v1.tar+zstd"),
        blob(&image.layers[1], "gzip", "layer.v1.tar+gzip"),
    ];
    let manifest = json!({ "schemaVersion": 2, "mediaType": kind, "config": config, "layers": layers });
    fs::write(&file, manifest.to_string()).expect("written");
    put(&format!("{host}/v2/test/manifests/{tag}"), kind);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn images_are_pulled_with_and_without_tls_and_credentials() {
    let test = "images_are_pulled_with_and_without_tls_and_credentials";
    require("/usr/bin/docker-registry");
    require("/usr/bin/zstd");
    let directory = tempfile::tempdir().expect("a directory");
    let directory = directory.path();
    self_sign(directory, "certificate", "key");
    self_sign(directory, "other", "other-key");
    fs::write(directory.join("accounts"), ACCOUNT).expect("written");
    let all = [(false, false), (false, true), (true, false), (true, true)];
    let all = all.map(|(has_tls, has_accounts)| registry(directory, has_tls, has_accounts));
    let [open, closed, tls, tls_closed] = all.each_ref().map(|(_, host)| host);
    push(directory, open);
    // Each agent has an empty store, so it fetches the layers, too.
    let agent = |registry: &str, mirrors: &str, trusted: &str| {
        let (cluster, _) = cluster_with(test, &|command| {
            command.arg("--isolation=filesystem/linux,docker/runtime");
            command.args([
                format!("--docker_registry={registry}"),
                format!("--docker_registry_mirrors={mirrors}"),
            ]);
            command.env("SSL_CERT_FILE", directory.join(trusted));
        });
        (Framework::start(cluster.port), cluster)
    };
    let script = "read name < /etc/name; test $name = two";

    for (scheme, host) in [("http", closed), ("https", tls_closed)] {
        let (ref framework, _) = agent(&format!("{scheme}://{host}"), "", "certificate");
        let launch = |password: &str| {
            let accounts = json!({ "auths": { host: { "username": "alice", "password": password } } });
            let config =
                json!({ "type": "VALUE", "value": { "data": STANDARD.encode(accounts.to_string()) } });
            let image = json!({ "type": "DOCKER", "docker": { "name": "test:1", "config": config } });
            framework.launch_in(described(json!({ "mesos": { "image": image } })), password, script);
        };
        launch("wrong");
        let failed = framework.until("wrong", "TASK_FAILED");
        assert!(failed.message().contains("requires credentials"), "{failed:?}");
        launch("secret");
        framework.until("secret", "TASK_FINISHED");
    }

    // The first mirror rejects the pull, as the registry itself would.
    let (ref framework, _) = agent(tls_closed, &format!("http://{closed},{tls}"), "certificate");
    framework.launch_in(container("test:1"), "mirrored", script);
    framework.until("mirrored", "TASK_FINISHED");
    let fetch = |framework: &Framework| {
        framework.launch_with("fetch", "grep test _catalog", |task| {
            let uri = Uri { value: format!("https://{tls}/v2/_catalog"), ..Uri::default() };
            task.command.as_mut().expect("a command").uris = vec![uri];
        });
    };
    fetch(framework);
    framework.until("fetch", "TASK_FINISHED");

    let (ref framework, ref cluster) = agent(tls, "", "other");
    framework.launch_in(container("test:1"), "unknown", script);
    framework.launch_in(container(&format!("{open}/test:1")), "open", script);
    framework.until("open", "TASK_FINISHED");
    let failed = framework.until("unknown", "TASK_FAILED");
    assert!(failed.message().contains("is not trusted"), "{failed:?}");
    fetch(framework);
    framework.until("fetch", "TASK_FAILED");
    eventually(SOON, "the fetcher names the cause", || {
        let logs = cluster.run(&["logs", "fetch"]);
        [logs.stdout, logs.stderr].concat().contains("is not trusted")
    });
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_job_pulls_with_its_secret_and_a_digest_needs_no_registry() {
    require("/usr/bin/docker-registry");
    let (storage, project) = (tempfile::tempdir().expect("a directory"), shared_dir());
    fs::write(storage.path().join("accounts"), ACCOUNT).expect("written");
    let [(_open, open), (closed, host)] = [false, true].map(|it| registry(storage.path(), false, it));
    let mut image = image_for_jobs();
    image.config["config"]["Volumes"] = json!({"/etc": {}});
    push_as(storage.path(), &open, &image, "1");
    let cluster = Cluster::builder().agent_flags(&[&format!("--docker_registry=http://{host}")]).start();
    let (member, config) = (cluster.member(), storage.path().join("config.json"));
    let accounts = json!({ "auths": { host: { "username": "alice", "password": "secret" } } });
    fs::write(&config, accounts.to_string()).expect("written");
    let run = |script: &str| {
        let script = format!("{} {script}", mesos_testkit::binary().display());
        capture(member.program("sh".as_ref()).args(["-c", &script]).current_dir(&project))
    };
    let stored = run(&format!("secrets set {TEAM}/registry < {}", config.display()));
    assert_eq!(stored.code, Some(0), "{stored:?}");
    let submit =
        |flags: &str| run(&format!("submit {flags} -- 'read name < /etc/name; : > ~/.cache && echo $name'"));

    let pulled = submit(&format!("--image=test:1 --pull-secret={TEAM}/registry"));
    assert_eq!((pulled.code, &*pulled.stdout), (Some(0), "two\n"), "{pulled:?}");
    for (flag, why) in [("", "pull secret"), ("--pull-secret=other/registry", "other/registry")] {
        let refused = submit(&format!("--image=test:1 {flag}"));
        assert!(refused.code != Some(0) && refused.stderr.contains(why), "{refused:?}");
    }

    drop(closed);
    let shown = run("show 1").stdout;
    let digest = shown.split_whitespace().find(|it| it.starts_with("sha256:")).expect("the digest");
    let cached = submit(&format!("--image=test@{digest}"));
    assert_eq!((cached.code, &*cached.stdout), (Some(0), "two\n"), "{cached:?}");
    let lost = run(&format!("submit --image=test@{digest} -- 'echo > /etc/result'"));
    assert!(lost.code != Some(0) && lost.stderr.contains("Read-only file system"), "{lost:?}");
}

/// A name that redirects to a registry. It counts pulls as Docker Hub does, and can refuse every request.
#[derive(Default)]
struct Front {
    n_pulls: AtomicUsize,
    is_limited: AtomicBool,
}

impl Front {
    /// Returns the front's host.
    fn serve(self: Arc<Front>, registry: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let host = listener.local_addr().expect("an address").to_string();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let Some((method, target)) = head.first().and_then(|line| line.split_once(' ')) else {
                    continue;
                };
                let path = target.trim_end_matches(" HTTP/1.1");
                if method == "GET" && path.contains("/manifests/") {
                    self.n_pulls.fetch_add(1, Ordering::SeqCst);
                }
                let answer = if self.is_limited.load(Ordering::SeqCst) {
                    "429 Too Many Requests\r\nRetry-After: 3600".to_owned()
                } else {
                    format!("307 Temporary Redirect\r\nLocation: http://{registry}{path}")
                };
                let _ = write!(stream, "HTTP/1.1 {answer}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            }
        });
        host
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_login_from_a_credential_helper_pulls_once_behind_a_redirect_and_a_rate_limit_only_warns() {
    require("/usr/bin/docker-registry");
    let (storage, project) = (tempfile::tempdir().expect("a directory"), shared_dir());
    fs::write(storage.path().join("accounts"), ACCOUNT).expect("written");
    let [(_open, open), (_closed, host)] =
        [false, true].map(|is_closed| registry(storage.path(), false, is_closed));
    push_as(storage.path(), &open, &image_for_jobs(), "1");
    let front = Arc::new(Front::default());
    let flag = format!("--docker_registry=http://{}", front.clone().serve(host.clone()));
    let cluster = Cluster::builder().agent_flags(&[&flag]).start();

    let docker = shared_dir();
    let config = json!({ "auths": { &host: {} }, "credsStore": "absent", "credHelpers": { &host: "test" } });
    fs::write(docker.path().join("config.json"), config.to_string()).expect("written");
    let helper = docker.path().join("docker-credential-test");
    let login = json!({ "Username": "alice", "Secret": "secret" });
    fs::write(&helper, format!("#!/bin/sh\n[ \"$1 $(cat)\" = 'get {host}' ] && echo '{login}'\n"))
        .expect("written");
    fs::set_permissions(&helper, fs::Permissions::from_mode(0o755)).expect("changed");
    let member = cluster.member();
    let run = |words: &str| {
        let (directory, mesos) = (docker.path().display(), mesos_testkit::binary());
        let script =
            format!("export DOCKER_CONFIG={directory} PATH={directory}:$PATH; {} {words}", mesos.display());
        capture(member.program("sh".as_ref()).args(["-c", &script]).current_dir(&project))
    };
    let submit = || run(&format!("submit --image=test:1 --pull-secret={TEAM}/pull -- 'echo ran'"));

    assert_eq!(run(&format!("secrets set {TEAM}/pull --file $DOCKER_CONFIG/config.json")).code, Some(0));
    let refused = submit();
    assert!(refused.stderr.contains("credential helper `docker-credential-test`"), "{refused:?}");
    let failed = run(&format!("secrets set {TEAM}/pull --registry other.test"));
    assert!(failed.code != Some(0) && failed.stderr.contains("docker-credential-absent"), "{failed:?}");
    let stored = run(&format!("secrets set {TEAM}/pull --registry {host}"));
    assert_eq!(stored.code, Some(0), "{stored:?}");

    front.n_pulls.store(0, Ordering::SeqCst);
    for job in [submit(), submit()] {
        assert!(job.stdout == "ran\n" && !job.stderr.contains("rate limit"), "{job:?}");
    }
    assert_eq!(front.n_pulls.load(Ordering::SeqCst), 1);

    front.is_limited.store(true, Ordering::SeqCst);
    let limited = submit();
    assert_eq!((limited.code, &*limited.stdout), (Some(0), "ran\n"), "{limited:?}");
    assert!(limited.stderr.contains("mesos: warning: the registry's rate limit is reached"), "{limited:?}");
}
