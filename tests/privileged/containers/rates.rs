//! Limits on disk I/O and network bandwidth, measured. `tests/privileged/vm` covers cgroup v2.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use mesos_api::rates::Rate;
use mesos_testkit::{SOON, eventually, eventually_ok};
use serde_json::json;

use super::{Framework, cluster, described, groups, remove_roots, until_end};

const MIB: u64 = 1 << 20;
/// Each transfer takes 3 s at its limit. A slow machine can only make it longer, and bursts account for the difference.
const AT_LEAST: Duration = Duration::from_secs(2);

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn each_disk_rate_holds() {
    let test = "each_disk_rate_holds";
    let (cluster, _) = cluster(test, &["--isolation=cgroups/blkio"]);
    // Not the temporary directory, which may be a tmpfs.
    let disk = tempfile::tempdir_in("/var/tmp").expect("a directory");
    fs::set_permissions(&disk, Permissions::from_mode(0o777)).expect("writable");
    let framework = Framework::start(cluster.port);
    let (read, write) = ("if=$f of=/dev/null iflag=direct", "if=/dev/zero of=$f oflag=direct conv=notrunc");
    let cases = [
        (Rate::DiskReadBps, MIB, read, "bs=64k count=48"),
        (Rate::DiskWriteBps, MIB, write, "bs=64k count=48"),
        (Rate::DiskReadIops, 20, read, "bs=4k count=60"),
        (Rate::DiskWriteIops, 20, write, "bs=4k count=60"),
    ];
    for (rate, limit, files, size) in cases {
        let file = disk.path().join(rate.name());
        let mut created = fs::File::create(&file).expect("a file");
        created.write_all(&vec![1; 3 << 20]).and_then(|()| created.sync_all()).expect("written");
        created.set_permissions(Permissions::from_mode(0o666)).expect("writable");
        let script = format!(
            "f={}; from=$(date +%s%N); dd {files} {size} && echo $(( ($(date +%s%N) - from) / 1000000 )); echo end",
            file.display()
        );
        framework.launch_with(rate.name(), &script, |task| task.limits = [rate.to_limit(limit)].into());
    }
    for (rate, ..) in cases {
        framework.until(rate.name(), "TASK_FINISHED");
        let millis = until_end(&cluster, rate.name()).trim_end_matches("\nend\n").parse().expect("dd works");
        assert!(Duration::from_millis(millis) > AT_LEAST, "{rate}: {millis} ms");
    }

    framework.launch_with("host network", "true", |task| task.limits = [Rate::NetTxBps.to_limit(MIB)].into());
    let failed = framework.until("host network", "TASK_FAILED");
    assert!(failed.message().contains("needs `mesos-bridge`"), "{failed:?}");
    eventually(SOON, "no cgroup is left", || groups(test).is_empty());
    remove_roots(test);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn each_network_rate_holds() {
    let flags = ["--isolation=filesystem/linux,network/cni", "--network_bridge_pool=10.217.0.0/16"];
    let (cluster, _) = cluster("each_network_rate_holds", &flags);
    let framework = Framework::start(cluster.port);
    let serve = r#"exec perl -MIO::Socket::INET -e '$c = IO::Socket::INET->new(LocalPort => 8000, Listen => 1)->accept;
        read $c, $data, 3 << 20; print $c $data; close $c'"#;
    for rate in [Rate::NetRxBps, Rate::NetTxBps] {
        framework.launch_with(rate.name(), serve, |task| {
            task.container = described(json!({ "network_infos": [{ "name": "mesos-bridge" }] }));
            task.limits = [rate.to_limit(MIB)].into();
        });
        let status = framework.until(rate.name(), "TASK_RUNNING").container_status.expect("a status");
        let address = (status.network_infos[0].ip_addresses[0].ip_address(), 8000);
        let mut stream = eventually_ok(SOON, "it listens", || TcpStream::connect(address));
        stream.set_read_timeout(Some(SOON)).expect("a timeout");
        #[allow(clippy::disallowed_methods, reason = "it measures a rate")]
        let began = Instant::now();
        stream.write_all(&vec![0; 3 << 20]).expect("sent");
        assert_eq!(io::copy(&mut stream, &mut io::sink()).expect("received"), 3 * MIB);
        assert!(began.elapsed() > AT_LEAST, "{rate}: {:?}", began.elapsed());
    }

    framework.launch_with("no blkio", "true", |task| task.limits = [Rate::DiskReadBps.to_limit(MIB)].into());
    let failed = framework.until("no blkio", "TASK_FAILED");
    assert!(failed.message().contains("needs cgroups/blkio"), "{failed:?}");
    let refused =
        cluster.run(&["execute", "--containerizer=docker", "--image=x", "--limit=disk_read_bps=1M"]);
    assert!(refused.stderr.contains("outside the Docker Engine"), "{refused:?}");
}
