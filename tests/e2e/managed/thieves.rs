//! What the thief of each credential in `docs/security.md` can do. The other rows of that table are tried here:
//!
//! | credential | test |
//! | --- | --- |
//! | password, account token | `accounts::every_revocation_closes_streams_and_drivers` |
//! | join token | `join::a_token_admits_only_its_role_to_its_cluster_until_it_is_revoked` |
//! | agent's key | `stolen_agent` |
//! | agent token | `grants::a_token_opens_one_object_of_one_agent` |
//! | executor token | the client `Task` in `access` |
//! | key of a program's actors | `frameworks/actors/src/mesos/key.rs` |
//! | fingerprint key | `access/master.txt` |

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use libprocess::Tls;
use mesos_auth::authority::{Anchor, NodeKey};
use mesos_auth::directory::nodes::{KeyFiles, NodeRole};
use mesos_auth::keyring::ClusterKeys;
use mesos_batch_shipping::protocol::{Data, Operation, Request};
use mesos_client::HttpClient;
use mesos_testkit::{
    Cluster, Person, SOON, binary, capture, eventually, eventually_is, eventually_some, free_port, mesos,
    output_of, shared_dir,
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// Adds the team `eng` with the secrets `eng/db` and `eng/other`, and returns its member.
fn alice(cluster: &Cluster) -> Person {
    // An agent that is not root can run tasks only as its own user.
    let user = if nix::unistd::geteuid().is_root() { "nobody".to_owned() } else { mesos_driver::user() };
    cluster.admin().ok(&["admin", "teams", "add", "eng", "--user", &user, "--yes"]);
    let (alice, value) = (cluster.add_person("alice", "eng", "member"), cluster.dir.path().join("value"));
    fs::write(&value, "hunter2").unwrap();
    for name in ["eng/db", "eng/other"] {
        alice.ok(&["secrets", "set", name, "--file", value.to_str().unwrap()]);
    }
    alice
}

/// Submits a job that runs until it is cancelled, and returns its ID.
fn submit(who: &Person, flags: &[&str]) -> String {
    let job = ["--parsable", "--chdir=/tmp", "--output=/dev/null", "--wrap", "sleep 600"];
    who.ok(&[&["slurm", "sbatch"], flags, &job].concat())
}

fn state_of(cluster: &Cluster, id: &str) -> String {
    let printed =
        cluster.admin().run(&["slurm", "sacct", "-a", "-X", "-n", "-P", "-j", id, "-o", "state"]).stdout;
    printed.split_whitespace().next().unwrap_or_default().to_owned()
}

/// Returns the sandbox of the only job that has run on a machine, once that job has a token.
fn sandbox_on(machine: &Path) -> PathBuf {
    eventually_some(SOON, "a job has a token", || {
        let mut find = std::process::Command::new("find");
        find.arg(machine.join("agent/slaves")).args(["-name", ".token.mesos-private", "-size", "+0"]);
        Some(Path::new(capture(&mut find).stdout.lines().next()?).parent()?.to_owned())
    })
}

#[test]
fn a_job_token_has_only_the_secrets_of_its_job_and_ends_with_its_machine() {
    let (cluster, dir) = (Cluster::start(), shared_dir());
    let (admin, alice) = (cluster.admin(), alice(&cluster));
    let mut outer = alice.command();
    outer.args(["submit", "--detach", "--secret-env=DB=eng/db", "--", "sleep", "600"]).current_dir(&dir);
    assert_eq!(capture(&mut outer).code, Some(0));
    let token = fs::read_to_string(sandbox_on(cluster.dir.path()).join(".token.mesos-private")).unwrap();
    let send = |token: &str, route: &str, body: Value| {
        cluster.request(
            cluster.port,
            "POST",
            &format!("/jobs/nested/{route}"),
            Some(token),
            &body.to_string(),
        )
    };
    let with_secret = |name: &str| {
        let variable = json!({"name": "IT", "type": "SECRET", "secret": {"type": "REFERENCE", "reference": {"name": name}}});
        json!({"spec": {"is_held": true}, "program": {"command": {"argv": ["true"]}, "secret_env": [variable]}})
    };
    for invalid in [json!({}), json!({"program": {"command": {"argv": ["true"]}}, "spec": {"retires": 1}})] {
        assert_eq!(send(&token, "submit", invalid).0, 400);
    }
    let (status, why) = send(&token, "submit", with_secret("eng/other"));
    assert!(status == 403 && why.contains("was not given"), "{status} {why}");
    let config = json!({"type": "REFERENCE", "reference": {"name": "eng/other"}});
    let volume = json!({"container_path": "s", "mode": "RO", "image": {"type": "DOCKER", "docker": {"name": "private", "config": config}}});
    let (status, why) =
        send(&token, "submit", json!({"program": {"command": {"argv": ["true"]}, "volumes": [volume]}}));
    assert!(status == 403 && why.contains("was not given"), "{status} {why}");
    let (status, planted) = send(&token, "submit", with_secret("eng/db"));
    assert_eq!(status, 200, "{planted}");
    let planted = serde_json::from_str::<Value>(&planted).unwrap()["id"].to_string();
    let of_alice: u64 = submit(&alice, &[]).parse().unwrap();
    assert_eq!(send(&token, "attach", json!({"id": of_alice, "key": ""})).0, 403);
    let (attempt, signature) = token.rsplit_once(".1.").unwrap();
    assert_eq!(send(&format!("{attempt}.2.{signature}"), "query", json!({})).0, 403);
    assert_eq!(cluster.request(cluster.port, "GET", "/secrets", Some(&token), "").0, 401);

    let nodes = admin.ok(&["admin", "nodes", "-o", "name"]);
    admin.ok(&[
        "admin",
        "nodes",
        "remove",
        nodes.lines().find(|it| it.starts_with("agent:")).unwrap(),
        "--yes",
    ]);
    assert_eq!(send(&token, "query", json!({})).0, 403);
    eventually_is(SOON, "what the thief has left is cancelled", "CANCELLED".to_owned(), || {
        state_of(&cluster, &planted)
    });
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_token_ends_with_the_password_of_its_account() {
    let (cluster, dir) = (Cluster::start(), shared_dir());
    let (admin, alice) = (cluster.admin(), alice(&cluster));
    let job = output_of(alice.command().args(["submit", "--detach", "--", "sleep", "600"]).current_dir(&dir));
    let token = fs::read_to_string(sandbox_on(cluster.dir.path()).join(".token.mesos-private")).unwrap();
    let query = || cluster.request(cluster.port, "POST", "/jobs/nested/query", Some(&token), "{}").0;
    assert_eq!(query(), 200);

    let file = dir.path().join("password");
    fs::write(&file, "correct horse battery").unwrap();
    output_of(admin.command().args(["admin", "accounts", "password", "alice", "--password-file"]).arg(file));
    assert_eq!(query(), 403);
    eventually_is(SOON, "the job runs", "RUNNING".to_owned(), || state_of(&cluster, job.trim()));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_job_learns_nothing_of_the_files_that_its_owner_has_shipped_for_another_team() {
    let cluster = Cluster::start();
    let (admin, alice) = (cluster.admin(), alice(&cluster));
    let send = |token: &str, route: &str, body: Value| {
        cluster.request(cluster.port, "POST", route, Some(token), &body.to_string())
    };
    admin.ok(&["admin", "teams", "add", "ops"]);
    admin.ok(&["admin", "teams", "set-member", "ops", "alice"]);
    let submit_spec = |spec| {
        send(
            &alice.token,
            "/jobs/queue/submit",
            json!({"spec": spec, "program": {"command": {"argv": ["true"]}}}),
        )
    };
    let (_, answer) = submit_spec(json!({"role": "ops", "is_held": true, "shipment": {"id": 3}}));
    let held = serde_json::from_str::<Value>(&answer).unwrap()["id"].as_u64().expect(&answer);
    let shipment = json!({"id": 2, "after": [{"id": 3, "job": held}]});
    let (status, why) = submit_spec(
        json!({"role": "eng", "dependencies": [{"after_ok": {"id": held}}], "shipment": shipment}),
    );
    assert!(status == 400 && why.contains("cannot get its files"), "{status} {why}");

    let request = |operation| json!(Request { shipment: 1, role: String::new(), operation });
    let upload = request(Operation::PutChunk(Data::from(b"pin=1234".to_vec())));
    assert_eq!(send(&alice.token, "/jobs/queue/files", upload).1.trim(), r#""stored""#);
    submit(&alice, &["--account=eng"]);
    let token = fs::read_to_string(sandbox_on(cluster.dir.path()).join(".token.mesos-private")).unwrap();
    let digest = Sha256::digest(b"pin=1234");
    let guess = request(Operation::LinkChunk(digest.into()));
    assert_eq!(send(&alice.token, "/jobs/queue/files", guess.clone()).1.trim(), r#""stored""#);
    assert_eq!(send(&token, "/jobs/nested/files", guess).1.trim(), r#""missing""#);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_backup_has_no_credential_and_a_workers_key_ends_with_its_account() {
    let cluster = Cluster::start();
    let (admin, alice) = (cluster.admin(), alice(&cluster));
    let (id, join_token) = (submit(&alice, &[]), admin.ok(&["admin", "nodes", "token"]));
    let (sandbox, loot) = (sandbox_on(cluster.dir.path()), tempfile::tempdir().unwrap());
    let read = |name: &str| fs::read_to_string(sandbox.join(name)).unwrap();
    let backup = loot.path().join("backup");
    admin.ok(&["admin", "masters", "backup", backup.to_str().unwrap()]);
    let backup = String::from_utf8_lossy(&fs::read(backup).unwrap()).into_owned();
    let seed = serde_json::from_str::<Value>(&read(".steps.mesos-private")).unwrap()["seed"].to_string();
    assert!(backup.contains("eng/db") && backup.contains("batch.1."), "the backup is compressed or empty");
    for credential in [&alice.token, &join_token, &read(".token.mesos-private"), &seed, "hunter2"] {
        assert!(
            !backup.contains(credential.rsplit(['.', '/']).find(|it| it.len() > 6).unwrap()),
            "{credential}"
        );
    }

    fs::write(loot.path().join(".steps.mesos-private"), read(".steps.mesos-private")).unwrap();
    let enters = || {
        let mut srun = mesos();
        srun.args(["slurm", "srun", &format!("--jobid={id}"), "--overlap", "-n1", "--chdir=/tmp", "true"]);
        capture(srun.env("MESOS_BATCH_CONTACT", loot.path()).env("MESOS_MASTER", "127.0.0.1:1")).code
            == Some(0)
    };
    assert!(enters());
    admin.ok(&["admin", "accounts", "remove", "alice", "--yes"]);
    eventually_is(SOON, "her job ends", "CANCELLED".to_owned(), || state_of(&cluster, &id));
    assert!(!enters());
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_shell_in_a_job_is_audited_and_ends_with_the_token_that_opened_it() {
    let (cluster, dir) = (Cluster::start(), shared_dir());
    let (admin, alice) = (cluster.admin(), alice(&cluster));
    let (id, started) = (submit(&alice, &[]), dir.path().join("pid"));
    sandbox_on(cluster.dir.path());
    let script = format!("echo $$ > {}; exec sleep 600", started.display());
    let mut srun = alice.command();
    srun.args([
        "slurm",
        "srun",
        &format!("--jobid={id}"),
        "--overlap",
        "-n1",
        "--chdir=/tmp",
        "sh",
        "-c",
        &script,
    ]);
    let mut srun = srun.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    eventually(SOON, "the shell runs", || started.exists());
    eventually(SOON, "it is audited", || admin.ok(&["admin", "audit", "--account=alice"]).contains("EXEC"));
    admin.ok(&["admin", "accounts", "revoke", &alice.token]);
    assert!(!eventually_some(SOON, "the shell ends", || srun.try_wait().unwrap()).success());
    assert_eq!(state_of(&cluster, &id), "RUNNING");
}

/// The keys that a thief has copied from a master.
struct Loot {
    dir: tempfile::TempDir,
    keys: ClusterKeys,
}

impl Loot {
    /// Also forges a certificate in the name of a master that the cluster has never heard of.
    fn of(master_keys: &Path) -> Loot {
        let authority_key = fs::read_to_string(master_keys.join("authority.key")).unwrap();
        let files = KeyFiles { authority_key, token_key: fs::read(master_keys.join("token.key")).unwrap() };
        let (keys, dir) = (ClusterKeys::parse(&files, SOON * 60).unwrap(), tempfile::tempdir().unwrap());
        let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
        let public = NodeKey::from_csr(&NodeKey::csr(&key, keys.authority.anchor()).unwrap()).unwrap();
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let certificate = keys.authority.issue(&public, NodeRole::Master, &[], now).unwrap();
        for (name, text) in [("key", &*key), ("crt", &certificate), ("ca", keys.authority.anchor().pem())] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        Loot { dir, keys }
    }

    fn client(&self) -> HttpClient {
        let [certificate, key, ca] = ["crt", "key", "ca"].map(|name| self.dir.path().join(name));
        HttpClient::new().with_tls(&Tls::new(certificate, key, ca)).unwrap()
    }
}

#[test]
fn a_rotation_locks_out_the_thief_of_a_master_and_nobody_else() {
    let cluster = Cluster::start();
    let (admin, alice) = (cluster.admin(), alice(&cluster));
    let (token, mut ports) = (admin.ok(&["admin", "nodes", "token", "--role=master"]), vec![cluster.port]);
    for (name, ip) in [("m2", "--ip=127.0.0.1"), ("m3", "--ip=127.0.0.1"), ("stolen", "--ip=127.0.0.2")] {
        ports.push(free_port());
        let flags =
            [format!("--port={}", ports[ports.len() - 1]), format!("--services_port={}", free_port())];
        assert_eq!(cluster.join(name, &[&token, "--master", ip, &flags[0], &flags[1]]).code, Some(0));
    }
    let (stolen, stolen_port) = (cluster.machine_dir("stolen"), ports.pop().unwrap());
    let loot = Loot::of(&stolen.join("master-keys"));
    let stop =
        |machine: &Path| admin.ok(&["admin", "nodes", "stop", &format!("--dir={}", machine.display())]);
    stop(&stolen);
    admin.ok(&["admin", "masters", "remove", &format!("127.0.0.2:{stolen_port}")]);
    let refused = admin.run(&["admin", "nodes", "rotate-keys", "--yes"]);
    assert!(refused.stderr.contains("would get the new keys"), "{refused:?}");
    assert_eq!(admin.ok(&["admin", "nodes", "remove", "127.0.0.2", "--yes"]).lines().count(), 2);

    alice.ok(&["run", "web", "--cpus=0.1", "--", "echo started; exec sleep 600"]);
    let job = submit(&alice, &["--no-requeue"]);
    // This framework does not checkpoint.
    let mut execute = alice.command();
    let mut execute = execute.args(["execute", "--command=sleep 600"]).stdout(Stdio::null()).spawn().unwrap();
    let tasks = || admin.run(&["tasks", "state:running", "-o", "name"]).stdout;
    let before =
        eventually_some(SOON, "three tasks run", || Some(tasks()).filter(|it| it.lines().count() == 3));
    ports.push(cluster.agent_port);
    let address = |port: &u16| SocketAddr::from(([127, 0, 0, 1], *port)).into();
    // Its connections stay open between requests.
    let thief = loot.client();
    let is_admin_at =
        |port: &u16| thief.send(&address(port), "GET", "/flags", "").is_ok_and(|it| it.status < 400);
    assert!(ports.iter().all(is_admin_at));

    let printed = admin.ok(&["admin", "nodes", "rotate-keys", "--yes"]);
    eventually(SOON, "the old CA opens nothing", || !ports.iter().any(is_admin_at));
    let new_ca =
        Anchor::parse(fs::read_to_string(cluster.master_keys().join("authority.crt")).unwrap()).unwrap();
    assert!(printed.ends_with(new_ca.fingerprint()) && new_ca != *loot.keys.authority.anchor(), "{printed}");
    // The thief has the stolen master's key, has seen the requests of the others, and may have a copy of a disk.
    for (machine, ca) in [
        (&stolen, &new_ca),
        (&cluster.machine_dir("m2"), loot.keys.authority.anchor()),
        (&cluster.machine_dir("m2"), &new_ca),
    ] {
        let csr =
            NodeKey::csr(&fs::read_to_string(machine.join("master-keys/node.key")).unwrap(), ca).unwrap();
        let fetch = || cluster.request(cluster.port, "POST", "/nodes/keys", None, &csr).0;
        eventually_is(SOON, "the new keys are refused", 403, fetch);
    }
    assert_ne!(cluster.join("late", &[&token]).code, Some(0));

    eventually_is(SOON, "the same tasks run", before, tasks);
    assert!(execute.try_wait().unwrap().is_none());
    execute.kill().and_then(|()| execute.wait()).unwrap();
    eventually(SOON, "logs are relayed", || {
        alice.run(&["logs", "service:/eng/web"]).stdout.contains("started")
    });
    let pinned = cluster.dir.path().join("people/alice/mesos/login-alice/authority.crt");
    assert_eq!(fs::read_to_string(&pinned).unwrap(), new_ca.pem());
    let stale = tempfile::tempdir().unwrap();
    fs::write(stale.path().join("authority.crt"), loot.keys.authority.anchor().pem()).unwrap();
    let stale_keys = format!("--keys={}", stale.path().display());
    assert_eq!(alice.ok(&["admin", "accounts", "fingerprint", &stale_keys]), new_ca.fingerprint());
    assert_eq!(fs::read_to_string(stale.path().join("authority.crt")).unwrap(), new_ca.pem());
    fs::write(&pinned, loot.keys.authority.anchor().pem()).unwrap();
    alice.ok(&["ps", &format!("--master=127.0.0.1:{}", cluster.port)]);
    assert_eq!(fs::read_to_string(&pinned).unwrap(), new_ca.pem());
    let nested = format!("{} slurm squeue -h -o %i", binary().display());
    let in_job = [
        "slurm",
        "srun",
        &format!("--jobid={job}"),
        "--overlap",
        "-n1",
        "--export=NONE",
        "--chdir=/tmp",
        "/bin/sh",
        "-c",
        &nested,
    ];
    eventually(SOON, "the job still reaches the queue", || alice.run(&in_job).stdout.trim() == job);
    let print = ["execute", "--secret-env=DB=eng/db", "--command=echo $DB"];
    assert_eq!(alice.ok(&print), "hunter2");

    stop(cluster.dir.path());
    let directory =
        mesos_master::read_directory(&cluster.dir.path().join("master/registry")).unwrap().unwrap();
    assert!(!loot.keys.matches(&directory), "the old cluster key still decrypts a secret");
}
