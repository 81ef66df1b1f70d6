//! Clusters from `mesos init` survive their own workloads and a wrong clock, and say what would not survive the next failure.

use std::fs;
use std::path::Path;
use std::time::Duration;

use mesos_disk_space::DiskSpace;
use mesos_testkit::{
    Cluster, Role, SOON, TestImage, capture, eventually, eventually_some, output_of, shared_dir,
};

use super::health::{SmallDisk, shell};

/// Starts a machine whose master and agent share a disk of 200 MB. Its registry of images is `images`.
fn on_a_small_disk(images: &Path) -> (Cluster, SmallDisk) {
    let dir = shared_dir();
    shell(
        images,
        &format!("truncate -s 200M disk; mkfs.ext4 -q -m0 disk; mount -o loop disk {}", dir.path().display()),
    );
    let (disk, registry) =
        (SmallDisk(dir.path().to_owned()), format!("--docker_registry={}", images.display()));
    (Cluster::builder().dir(dir).agent_flags(&[&registry]).start(), disk)
}

/// Waits until the admin's `mesos status` has `text`, and returns its exit code.
#[track_caller]
fn status_with(cluster: &Cluster, text: &str) -> Option<i32> {
    eventually_some(SOON, text, || {
        Some(cluster.admin().run(&["status"])).filter(|it| it.stdout.contains(text))
    })
    .code
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_task_that_fills_the_disk_is_evicted() {
    let images = shared_dir();
    let (cluster, _disk) = on_a_small_disk(images.path());
    cluster.ok(&[
        "run",
        "modest",
        "--cpus=0.1",
        "--disk=50",
        "--",
        "head -c 40M /dev/zero > data; exec sleep 1000",
    ]);
    let before = cluster.ok(&["tasks", "state:running", "-o", "name"]);
    for hog in ["cat /dev/zero > zeros", "exec 3> zeros; rm zeros; cat /dev/zero >&3"] {
        let output = cluster.run(&["execute", "--disk=10", &format!("--command={hog}; sleep 1000")]);
        assert!(
            output.stderr.contains("Evicted: it used") && output.stderr.contains("requested 10 MB"),
            "{output:?}"
        );
    }
    cluster.ok(&["execute", "--command=head -c 50M /dev/zero > data"]);
    assert_eq!(cluster.ok(&["tasks", "state:running", "-o", "name"]), before);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_master_works_and_restarts_on_a_full_disk() {
    let images = shared_dir();
    let (mut cluster, disk) = on_a_small_disk(images.path());
    cluster.ok(&["run", "web", "--cpus=0.1", "--", "sleep", "1000"]);
    let secret = images.path().join("secret");
    shell(&disk.0, "! cat /dev/zero > zeros 2> /dev/null");
    assert_eq!(status_with(&cluster, "The disk of master"), Some(8));
    shell(images.path(), "head -c 45000 /dev/urandom > secret");
    let (name, file) = (format!("{}/filler", mesos_testkit::TEAM), format!("--file={}", secret.display()));
    let is_refused = |args: &[&str]| {
        let output = cluster.run(args);
        output.code != Some(0) && output.stderr.contains("is full, so nothing can be added")
    };
    eventually(SOON, "a secret is refused", || is_refused(&["secrets", "set", &name, &file]));
    assert!(is_refused(&["run", "other", "--cpus=0.1", "--", "sleep", "1000"]));
    assert!(is_refused(&["slurm", "sbatch", "--wrap=true"]));
    cluster.ok(&["scale", "web", "0", "--yes", "--no-wait"]);
    cluster.start_master(0);
    eventually(SOON, "the app is removed", || cluster.run(&["rm", "web", "--yes"]).code == Some(0));
    shell(&disk.0, "rm zeros");
    eventually(SOON, "the cluster is healthy", || cluster.admin().run(&["status"]).code == Some(0));
    eventually(SOON, "a secret is stored", || cluster.run(&["secrets", "set", &name, &file]).code == Some(0));
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_member_destroys_the_volume_that_has_filled_the_disk() {
    let images = shared_dir();
    let (cluster, _disk) = on_a_small_disk(images.path());
    TestImage::default().save(&images.path().join("db:1.tar"));
    let file = images.path().join("compose.yaml");
    let db = "image: 'db:1', command: [/bin/sh, -c, 'cat /dev/zero > /data/zeros; exec sleep 1000'], volumes: ['data:/data'], stop_grace_period: 0s";
    fs::write(&file, format!("services: {{db: {{{db}}}}}\nvolumes: {{data: {{x-mesos: {{size: 10M}}}}}}"))
        .expect("written");
    output_of(cluster.command().arg("deploy").arg(file).args(["--yes", "--no-wait", "--stack=shop"]));
    eventually(SOON, "the agent gets no offers", || cluster.admin().ok(&["agents"]).contains("unhealthy"));
    cluster.ok(&["rm", "db", "--yes"]);
    let volumes: serde_json::Value =
        serde_json::from_str(&cluster.ok(&["volumes", "-o", "json"])).expect("JSON");
    let [host, id] = ["host", "id"].map(|it| volumes[0][it].as_str().expect("a string"));
    cluster.ok(&["volumes", "destroy", host, id, "--yes"]);
    cluster.ok(&["execute", "--command=head -c 50M /dev/zero > data"]);
}

/// Saves an image with a file of this size, whose content depends on `version`.
fn save_image(images: &Path, version: u8, size_mb: usize) {
    let mut image = TestImage::default();
    let (mut layer, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size((size_mb << 20) as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    layer.append_data(&mut header, "app", &*vec![version; size_mb << 20]).expect("added");
    image.layers[1] = layer.into_inner().expect("whole");
    image.save(&images.join(format!("app:{version}.tar")));
}

/// Returns the least space that was free on the disk while `work` ran, in MB.
#[expect(clippy::disallowed_methods, reason = "not an actor; samples the disk")]
fn least_free_mb(disk: &SmallDisk, work: impl FnOnce() + Send) -> u64 {
    std::thread::scope(|scope| {
        let (work, mut least) = (scope.spawn(work), u64::MAX);
        while !work.is_finished() {
            least = least.min(DiskSpace::of(&disk.0).expect("measured").bytes.available >> 20);
            std::thread::sleep(Duration::from_millis(1));
        }
        least
    })
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn only_the_images_that_no_revision_needs_are_deleted() {
    let images = shared_dir();
    let (cluster, disk) = on_a_small_disk(images.path());
    let deploy = |stack: &str, version: u8| {
        save_image(images.path(), version, 25);
        let file = images.path().join("compose.yaml");
        let service = format!(
            "image: 'app:{version}', command: [/bin/sleep, '1000'], stop_grace_period: 0s, \
             deploy: {{update_config: {{monitor: 0s}}}}, x-mesos: {{shutdown_delay: 0s}}"
        );
        fs::write(&file, format!("services: {{{stack}: {{{service}}}}}")).expect("written");
        output_of(cluster.command().arg("deploy").arg(file).args(["--yes", "--stack", stack]));
        fs::remove_file(images.path().join(format!("app:{version}.tar"))).expect("removed");
    };
    deploy("idle", 0);
    cluster.ok(&["scale", "idle", "0", "--yes"]);
    let free_mb = least_free_mb(&disk, || (1..=7).for_each(|version| deploy("busy", version)));
    // Below a twentieth of the disk, the master would refuse a deploy.
    assert!(free_mb >= 10, "unused images have left only {free_mb} MB free");
    // The registry no longer has its image.
    cluster.ok(&["scale", "idle", "1", "--yes"]);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_job_that_prints_in_a_loop_does_not_fill_the_disk() {
    let images = shared_dir();
    let (cluster, disk) = on_a_small_disk(images.path());
    let free_mb = least_free_mb(&disk, || {
        // In a copy, the output goes to the sandbox, on the small disk.
        let project = tempfile::tempdir().expect("a directory");
        let submit = ["submit", "--detach", "--ship=always", "--name=loop", "--", "yes"];
        output_of(cluster.command().args(submit).current_dir(&project));
        let why = eventually_some(SOON, "the job has failed", || {
            Some(cluster.run(&["why", "loop"]).stdout).filter(|it| it.contains("failed"))
        });
        // The master has the same disk, so it may also refuse the output.
        assert!(why.contains("it would fill the disk") || why.contains("its disk has"), "{why}");
    });
    // The worker's log takes up to 4 MB of the 9 that are not spare.
    assert!(free_mb >= 2, "the job has left only {free_mb} MB free");
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn an_image_that_does_not_fit_does_not_fill_the_disk() {
    let images = shared_dir();
    let (cluster, disk) = on_a_small_disk(images.path());
    // Of the first, the archive fits, but not its layer beside it.
    for size_mb in [100, 190] {
        save_image(images.path(), 1, size_mb);
        let free_mb = least_free_mb(&disk, || {
            let output = cluster.run(&["execute", "--image=app:1", "--command=true"]);
            assert!(
                output.code != Some(0) && output.stderr.contains("does not fit on the disk"),
                "{output:?}"
            );
        });
        assert!(free_mb >= 4, "the pull has left only {free_mb} MB free");
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn removing_an_app_frees_the_disk_that_its_volume_has_filled() {
    let dir = shared_dir();
    let (cluster, _disk) = on_a_small_disk(dir.path());
    let volume = serde_json::json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let app = serde_json::json!({
        "id": format!("/{}/hog", mesos_testkit::TEAM), "cpus": 0.1, "cmd": "cat /dev/zero > data/zeros; sleep 1000",
        "container": {"type": "MESOS", "volumes": [volume]},
    });
    let file = dir.path().join("hog.json");
    fs::write(&file, app.to_string()).expect("written");
    output_of(cluster.command().arg("deploy").arg(file).args(["--yes", "--no-wait"]));
    assert_eq!(status_with(&cluster, "is unhealthy"), Some(8));
    cluster.ok(&["rm", "hog", "--yes"]);
    eventually(SOON, "the cluster is healthy", || cluster.admin().run(&["status"]).code == Some(0));
    cluster.ok(&["run", "web", "--cpus=0.1", "--", "sleep", "1000"]);
}

#[test]
#[ignore = "needs libfaketime: cargo xtask privileged"]
fn a_clock_that_is_a_year_ahead_deletes_no_token() {
    let dir = shared_dir();
    let clock = dir.path().join("clock");
    let set_clock = |offset: &str| fs::write(&clock, offset).expect("written");
    set_clock("+0");
    let mut cluster = Cluster::builder().dir(dir).start();
    let (admin, keys) = (cluster.admin(), format!("--keys={}", cluster.master_keys().display()));
    cluster.machines[0].env = [
        ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("FAKETIME_CACHE_DURATION", "1"),
        ("FAKETIME_TIMESTAMP_FILE", &clock.display().to_string()),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .into();
    let as_root = |cluster: &Cluster, args: &[&str]| {
        let (master, env) = (format!("--master={}", cluster.address()), cluster.machines[0].env.clone());
        capture(mesos_testkit::mesos().args(args).args([&keys, &master]).envs(env))
    };
    for (offset, is_announced) in [("+350d", true), ("+400d", false)] {
        set_clock(offset);
        cluster.start_master(0);
        eventually(SOON, "the master leads", || {
            let output = as_root(&cluster, &["status", "kind:expiring"]);
            output.code == Some(0) && output.stdout.contains("of admin expires soon") == is_announced
        });
        // The deletion of tokens would come before this change.
        assert_eq!(
            as_root(&cluster, &["admin", "accounts", "add", &format!("a{}", &offset[1..]), "--tokens-only"])
                .code,
            Some(0)
        );
    }
    set_clock("+0");
    cluster.start_master(0);
    eventually(SOON, "the token is valid again", || {
        admin.run(&["admin", "accounts", "tokens"]).code == Some(0)
    });
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_corrupt_log_is_reported_before_the_restart_that_it_fails() {
    let mut cluster = Cluster::builder().start();
    let dir = cluster.machines[0].dir.clone();
    let files = "$(find master/registry/log -name '*.raftlog' | sort | head -1)";
    shell(&dir, &format!("dd if=/dev/urandom of={files} bs=100 seek=2 count=1 conv=notrunc status=none"));
    assert_eq!(status_with(&cluster, "The log of master"), Some(8));
    cluster.masters[0] = mesos_testkit::Daemon::default();
    let started = capture(mesos_testkit::mesos().args(["admin", "nodes", "start", "--dir"]).arg(&dir));
    assert!(started.code != Some(0) && started.stderr.contains("is corrupt"), "{started:?}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn status_checks_the_keys_of_every_master() {
    let mut cluster = Cluster::builder().masters(2).start();
    assert_eq!(status_with(&cluster, "- The number of masters is even"), Some(0));
    let file = cluster.machines[1].keys(Role::Master).join("token.key");
    fs::write(&file, [7; 16]).expect("written");
    assert_eq!(status_with(&cluster, "`token.key` is damaged"), Some(8));
    fs::write(&file, [7; 32]).expect("written");
    assert_eq!(status_with(&cluster, "its stored keys are not the keys that it uses"), Some(8));
    cluster.start_master(1);
    assert_eq!(status_with(&cluster, "they differ from the leader's"), Some(8));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn status_checks_the_settings_of_a_master_and_a_lost_backup_is_replaced() {
    let cluster = Cluster::start();
    let (dir, backups) = (&cluster.machines[0].dir, cluster.dir.path().join("backups"));
    let n_backups = || {
        fs::read_dir(&backups)
            .expect("a directory")
            .flatten()
            .filter(|it| it.path().extension() == Some("backup".as_ref()))
            .count()
    };
    eventually(SOON, "the first backup", || n_backups() > 0);
    shell(&backups, "rm *.backup");
    for (file, text, problem) in [
        ("masters", "", "masters`: "),
        ("masters", "192.0.2.1:1", "192.0.2.1:1"),
        ("master.init.env", "", "has changed since it started"),
    ] {
        let before = fs::read(dir.join(file)).expect("read");
        fs::write(dir.join(file), text).expect("written");
        // The CLI would look for the master in the same list.
        let problems =
            || cluster.request(cluster.port, "GET", "/views/problems", Some(&cluster.admin().token), "").1;
        eventually(SOON, problem, || problems().contains(problem));
        fs::write(dir.join(file), before).expect("written");
    }
    eventually(SOON, "the cluster is healthy", || cluster.admin().run(&["status"]).code == Some(0));
    eventually(SOON, "another backup", || n_backups() > 0);
    let before = n_backups();
    shell(
        &backups,
        "for file in *.backup; do printf XXXXXXXX | dd of=$file bs=1 seek=100 conv=notrunc status=none; done",
    );
    eventually(SOON, "a backup beside the damaged one", || n_backups() > before);
}

#[test]
fn a_monitor_sees_the_problems_as_metrics_and_nothing_else() {
    let cluster = Cluster::start();
    let (admin, backups) = (cluster.admin(), cluster.dir.path().join("backups"));
    eventually(SOON, "the first backup", || fs::read_dir(&backups).is_ok_and(|mut it| it.next().is_some()));
    admin.ok(&["admin", "accounts", "add", "prometheus", "--monitor", "--tokens-only"]);
    let token = admin.ok(&["admin", "accounts", "token", "prometheus"]);
    let get = |path: &str| cluster.request(cluster.port, "GET", path, Some(&token), "");
    cluster.ok(&["run", "checkout", "--no-wait", "--cpus=0.1", "--", "false"]);
    cluster.ok(&["run", "idle", "--no-wait", "--cpus=0.1", "--", "sleep", "1000"]);
    let service = format!(r#"service="/{}/checkout""#, mesos_testkit::TEAM);
    for line in [
        r#"master_problems{kind="crashing"} 1"#.to_owned(),
        r#"master_problems{kind="backup_failing"} 0"#.to_owned(),
        format!(r#"services_problems{{{service},kind="crashing"}} 1"#),
        format!("services_instances_wanted{{{service}}} 1"),
    ] {
        eventually(SOON, &line, || get("/metrics").1.lines().any(|it| it == line));
    }
    let agents: serde_json::Value = serde_json::from_str(&admin.ok(&["agents", "-o", "json"])).expect("JSON");
    let agent = agents[0]["id"].as_str().expect("an ID");
    let usage = format!(r#"services_mem_used{{service="/{}/idle"}}"#, mesos_testkit::TEAM);
    eventually(SOON, &usage, || get(&format!("/relay/agents/{agent}/metrics")).1.contains(&usage));
    assert_eq!([get(&format!("/relay/agents/{agent}/flags")).0, get("/flags").0], [403; 2]);
    assert!(!get("/services/v2/apps").1.contains("checkout"));
    assert_eq!(cluster.request(cluster.port, "GET", "/metrics", Some(&cluster.member().token), "").0, 403);
}
