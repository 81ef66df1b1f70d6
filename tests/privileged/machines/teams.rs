//! Members without a grant run images as root, on the networks of their Compose files, and copy their volumes.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;

use mesos_testkit::{CapturedOutput, Cluster, Machine, Person, Role, TEAM, TestImage, capture, output_of};
use serde_json::json;

use crate::until;

/// Three machines whose agents read images from a directory, which has `box:1`. That serves `/etc/name` on port 80.
pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    pub(crate) dir: tempfile::TempDir,
}

impl Site {
    pub(crate) fn start() -> Site {
        let dir = mesos_testkit::shared_dir();
        let mut image = TestImage::with(&["/bin/sh", "/bin/busybox"]);
        image.config["config"]["Entrypoint"] = json!(["/bin/busybox", "sh", "-c"]);
        image.config["config"]["Cmd"] = json!(["httpd -f -h /etc"]);
        image.save(&dir.path().join("box:1.tar"));
        let registry = format!("--docker_registry={}", dir.path().display());
        let flags = [&registry, "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31100]"];
        Site { cluster: Cluster::builder().network().masters(3).agent_flags(&flags).start(), dir }
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let file = self.dir.path().join(name);
        fs::write(&file, text).expect("written");
        file
    }

    /// In `text`, `ON_M1` stands for the image and a constraint to that machine.
    pub(crate) fn try_deploy(&self, person: &Person, stack: &str, text: &str) -> CapturedOutput {
        let pinned = |n| {
            format!(
                "image: 'box:1', stop_grace_period: 0s, deploy: {{placement: {{constraints: [node.hostname == m{n}]}}}}"
            )
        };
        let text = (1..=3).fold(text.to_owned(), |text, n| text.replace(&format!("ON_M{n}"), &pinned(n)));
        capture(
            person
                .command()
                .args(["deploy", "--yes", "--stack", stack])
                .arg(self.write("compose.yaml", &text)),
        )
    }

    #[track_caller]
    pub(crate) fn deploy(&self, person: &Person, stack: &str, text: &str) {
        let output = self.try_deploy(person, stack, text);
        assert_eq!(output.code, Some(0), "{output:?}");
    }
}

/// Runs a script in a service of [`TEAM`]. Returns its output if it succeeds.
fn exec(person: &Person, service: &str, script: &str) -> Option<String> {
    let output = person.run(&[
        "exec",
        &format!("service:/{TEAM}/{service}"),
        "--",
        "/bin/busybox",
        "sh",
        "-ec",
        script,
    ]);
    assert!(output.code != Some(125), "{script}: {output:?}");
    (output.code == Some(0)).then(|| output.stdout.trim().to_owned())
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn root_in_an_image_has_its_container_and_nothing_else() {
    let site = Site::start();
    let member = site.cluster.member();
    site.deploy(&member, "shop", "
        services:
          db: {ON_M1, cap_add: [ALL], volumes: ['data:/data', '/etc/localtime:/etc/localtime:ro'], sysctls: {net.core.somaxconn: 77}}
          app: {ON_M1, user: '1000:1001', group_add: ['20'], read_only: true, tmpfs: [/run]}
          everywhere: {image: 'box:1', stop_grace_period: 0s, deploy: {mode: global}}
        volumes: {data: }");
    let root = |script: &str| exec(&member, "shop/db", script);
    let own = "touch /data/rows /new; chown 999:998 /data/rows; echo >> /etc/hosts; mount -t tmpfs tmpfs /data; umount /data
        ip addr add 192.0.2.1/32 dev eth0; id -u; cat /proc/sys/net/core/somaxconn; stat -c %u:%g /data/rows /data /etc";
    assert_eq!(root(own).as_deref(), Some("0\n77\n999:998\n0:0\n0:0"));
    let keys = site.cluster.machines[0].keys(Role::Master);
    for attempt in [
        &format!(
            "ls /proc/1/root/{0} || ls /mnt/mesos/sandbox/../../../../../../../../../../{0}",
            keys.display()
        ),
        "mknod /disk b 7 0",
        "mount -o remount,rw /proc/sys",
        "umount /proc/kcore || umount /proc/sys",
        "mount -o remount,rw /etc/localtime",
        "mkdir /p; mount -t proc proc /p; echo x > /p/sys/kernel/core_pattern",
        "chmod 600 /dev/null",
    ] {
        assert_eq!(root(attempt), None, "{attempt}");
    }
    let user =
        exec(&member, "shop/app", "touch /run/x; echo > /dev/stdout; id -u; id -G; touch /x 2>&1 || true");
    assert_eq!(user.as_deref(), Some("1000\n1001 20\ntouch: /x: Read-only file system"));

    // The image is now private: only the first team has pulled it.
    let [public, private] = ["box:1.tar", "private.tar"].map(|it| site.dir.path().join(it));
    fs::rename(&public, &private).expect("renamed");
    site.cluster.add_team("ops");
    let other = site.cluster.add_person("olga", "ops", "member");
    let shown = member.ok(&["show", "shop/db"]);
    let image = format!("--image=box:1@{}", &shown[shown.find("sha256:").expect("a digest")..][..71]);
    let ids = |person: &Person, team| {
        person
            .ok(&["admin", "teams", "show", team])
            .lines()
            .find(|it| it.starts_with("image IDs"))
            .map(str::to_owned)
    };
    assert_ne!(ids(&member, TEAM), ids(&other, "ops"));
    let run = |person: &Person| person.run(&["execute", &image, "--command=exit 0"]);
    assert_eq!(run(&member).code, Some(0));
    let refused = run(&other);
    assert!(refused.stderr.contains("box:1.tar"), "{refused:?}");
    fs::rename(private, public).expect("renamed");

    let archive = site.dir.path().join("data.tar");
    output_of(
        member
            .command()
            .args(["volumes", "export", "shop/data"])
            .stdout(File::create(&archive).expect("a file")),
    );
    let import = |person: &Person, volume: &str| {
        let mut import = person.command();
        import.args(["volumes", "import", "--yes", volume]).stdin(File::open(&archive).expect("a file"));
        import.output().expect("it runs")
    };
    assert!(String::from_utf8_lossy(&import(&member, "shop/data").stderr).contains("stop it first"));
    root("rm /data/rows; touch /data/newer").expect("changed");
    assert_eq!(member.run(&["volumes", "move", "shop/data", "m2", "--dry-run"]).code, Some(6));
    member.ok(&["scale", "shop/db", "0", "--yes"]);
    assert_eq!(member.run(&["volumes", "destroy", "m1", "shop/data", "--dry-run"]).code, Some(6));
    assert!(!import(&other, &format!("/{TEAM}/shop/data")).status.success());
    let cut_short =
        capture(member.command().args(["volumes", "import", "--yes", "shop/data"]).stdin(Stdio::null()));
    assert!(cut_short.stderr.contains("the volume is unchanged"), "{cut_short:?}");
    until("the destination is discarded", || member.ok(&["volumes"]).lines().count() == 2);
    let imported = import(&member, "shop/data");
    assert!(imported.status.success(), "{imported:?}");
    assert!(member.run(&["volumes", "move", "shop/data", "m2"]).stderr.contains("exclude that machine"));
    let anywhere = "{services: {db: {image: 'box:1', volumes: ['data:/data'], scale: 0}}, volumes: {data: }}";
    site.deploy(&member, "shop", anywhere);
    member.ok(&["volumes", "move", "shop/data", "m2"]);
    member.ok(&["scale", "shop/db", "1", "--yes"]);
    until("only m2 has a volume", || member.ok(&["volumes"]).lines().skip(1).map(|it| &it[..2]).eq(["m2"]));
    assert_eq!(root("cd /data; stat -c %n:%u:%g $(ls -A)").as_deref(), Some("rows:999:998"));

    // Only an import creates a volume.
    site.deploy(&member, "copy", anywhere);
    assert!(member.run(&["volumes", "export", "copy/data"]).stderr.contains("none was created yet"));
    let imported = import(&member, "copy/data");
    assert!(imported.status.success(), "{imported:?}");
    member.ok(&["scale", "copy/db", "1", "--yes"]);
    assert_eq!(exec(&member, "copy/db", "ls -A /data").as_deref(), Some("rows"));

    // Another team's volume with the same ID is not mistaken for it.
    member.ok(&["rm", "shop/db", "--yes"]);
    let (admin, listed) = (site.cluster.admin(), member.ok(&["volumes"]));
    let id = listed.split_whitespace().find(|it| it.contains("_shop#")).expect("a volume");
    admin.ok(&["volumes", "create", "m2", id, "--disk=5", "--role=ops"]);
    assert!(admin.run(&["volumes", "destroy", "m2", id, "--yes"]).stderr.contains("--role"));
    admin.ok(&["volumes", "destroy", "m2", id, "--role=ops", "--yes"]);
    assert_eq!(member.ok(&["volumes"]), listed);
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn services_reach_what_their_networks_allow() {
    let site = Site::start();
    let member = site.cluster.member();
    site.deploy(
        &member,
        "shop",
        "
        services:
          db: {ON_M1, networks: [back], cap_add: [NET_ADMIN]}
          app: {ON_M2, networks: {back: , edge: {aliases: [store]}}, ports: ['8000:80', '127.0.0.1:8001:80']}
        networks: {back: {internal: true}, edge: {name: edge}}",
    );
    let blog = "{services: {web: {ON_M3, networks: [edge]}}, networks: {edge: {external: true}}}";
    site.deploy(&member, "blog", blog);
    site.cluster.add_team("ops");
    let other = site.cluster.add_person("olga", "ops", "member");
    site.deploy(&other, "blog", blog);

    let reaches = |from: &str, to: &str| {
        exec(&member, from, &format!("timeout 5 wget -qO- http://{to}/name")).is_some()
    };
    for (from, to) in
        [("shop/app", "db"), ("shop/db", "app"), ("blog/web", "store"), ("blog/web", "10.0.0.1:8000")]
    {
        until(&format!("{from} reaches {to}"), || reaches(from, to));
    }
    let address = |service: &str| exec(&member, service, "hostname -i").expect("an address");
    for (from, to) in [("blog/web", "db"), ("blog/web", &address("shop/db")), ("shop/db", "10.0.0.2:8000")] {
        assert!(!reaches(from, to), "{from} reaches {to}");
    }
    let fetch = format!("timeout 5 wget -qO- http://{}/name", address("shop/app"));
    assert_eq!(
        other.run(&["exec", "service:/ops/blog/web", "--", "/bin/busybox", "sh", "-c", &fetch]).code,
        Some(1)
    );
    // Neither the bridge address nor a route of its own is a way out.
    exec(&member, "shop/db", "ip route replace default dev eth0").expect("a route");
    assert!(!reaches("shop/db", "10.0.0.2:8000"));

    let resolve = |name: &str| {
        exec(&member, "blog/web", &format!("nslookup -type=a {name}. 127.0.0.11 | grep -c ^Name"))
    };
    assert_eq!([resolve("store").as_deref(), resolve("db").as_deref()], [Some("1"), None]);
    assert_eq!(exec(&member, "blog/web", "wget -qO- http://127.0.0.11/"), None);

    let on_host = |person: &Person| {
        person.run(&["execute", "--command=busybox wget -qO- http://127.0.0.1:8001/name"]).code
    };
    assert_eq!([on_host(&member), on_host(&other)], [Some(0), Some(1)]);
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_task_cannot_answer_on_the_port_of_another_team() {
    let flags = ["--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31000]"];
    let cluster = Cluster::builder().network().agent_flags(&flags).start();
    cluster.add_team("ops");
    let (member, thief) = (cluster.member(), cluster.add_person("bob", "ops", "member"));
    let serve = "while :; do busybox httpd -f -p 127.0.0.1:31000 -h /etc; sleep 0.1; done";
    let answers = || {
        member.run(&["execute", "--command=timeout 3 busybox wget -qO- http://127.0.0.1:31000/passwd"]).code
            == Some(0)
    };
    let steal = || {
        thief.ok(&["slurm", "sbatch", "--parsable", "--chdir=/tmp", "--output=/dev/null", "--wrap", serve])
    };
    let job = steal();
    until("the thief has the free port", answers);

    member.ok(&["run", "web", "--", serve]);
    assert!(!answers());
    cluster.machines[0].sh("nft flush ruleset");
    until("the rules are back", || !answers());
    thief.ok(&["stop", job.trim()]);
    until("its owner has the port", answers);

    // A SYN from the port would reach a waiting client. The owner listens on another address, so the thief can bind it.
    let connect = "import socket; s = socket.socket(); s.settimeout(3); s.bind(('127.0.0.2', 31000))
try: s.connect(('127.0.0.1', 5050))
except OSError as error: print(type(error).__name__)";
    let env = format!("--env=CODE={connect}");
    let printed = thief.ok(&["execute", &env, "--command=/usr/bin/python3 -Sc \"$CODE\""]);
    assert!(printed.contains("TimeoutError"), "{printed}");

    member.ok(&["rm", "web", "--yes"]);
    steal();
    until("the port is free again", answers);
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn the_published_port_of_a_dead_instance_leads_to_no_other_team() {
    let flags = ["--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31000]"];
    let mut cluster = Cluster::builder().network().workers(1).agent_flags(&flags).start();
    cluster.admin().ok(&["agents", "deactivate", "m1"]);
    cluster.add_team("ops");
    let (member, thief) = (cluster.member(), cluster.add_person("bob", "ops", "member"));
    let web = [
        "--publish=8000",
        "--",
        "echo web > index.html; busybox httpd -p $PORT0; until [ -e stop ]; do sleep 0.1; done",
    ];
    let refused = member.run(&[&["run", "web", "--network=host"], &web[..]].concat());
    assert!(refused.code != Some(0) && refused.stderr.contains("--network=bridge"), "{refused:?}");
    member.ok(&[&["run", "web"], &web[..]].concat());
    let steal = "echo thief > index.html; while :; do busybox httpd -f -p 31000; sleep 0.1; done";
    thief.ok(&[
        "slurm",
        "sbatch",
        "--output=/dev/null",
        "--chdir=/tmp",
        "--wrap",
        &format!("cd $(mktemp -d); {steal}"),
    ]);
    until("the thief waits for the port", || !thief.ok(&["ps", "state:running", "-o", "name"]).is_empty());

    // The agents keep their table from now on.
    cluster.masters[0].kill();
    let [m1, w1] = &cluster.machines[..] else { panic!("two machines") };
    let page = |machine: &Machine, port: u16| machine.sh(&format!("curl -sm1 {}:{port} || true", machine.ip));
    assert_eq!([page(m1, 8000), page(w1, 8000)], ["web", "web"]);
    w1.sh(&format!("find {} -name index.html -execdir touch stop ';'", w1.dir.display()));
    until("the thief has the host port", || page(w1, 31000) == "thief");
    assert_eq!([page(m1, 8000), page(w1, 8000)], ["", ""]);
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_pull_does_not_reach_the_private_port_of_another_team() {
    let cluster = Cluster::builder().network().agent_flags(&["--docker_registry=registry.invalid"]).start();
    cluster.add_team("ops");
    let (member, other) = (cluster.member(), cluster.add_person("bob", "ops", "member"));
    let serve = "exec busybox httpd -f -vv -p $PORT0";
    member.ok(&["run", "registry", "--publish=127.0.0.1:5000", "--", serve]);
    let pull = |person: &Person, name: &str| {
        person.run(&["execute", &format!("--image=127.0.0.1:5000/{name}"), "--command=true"])
    };
    let refused = pull(&other, "foreign");
    assert!(refused.stderr.contains("Connection refused"), "{refused:?}");
    // The agent has not been told of this UID.
    let as_new_member =
        "setpriv --reuid 1900099999 --regid 1900099999 --clear-groups curl -s 127.0.0.1:5000/foreign";
    assert_eq!(cluster.machines[0].sh(&format!("{as_new_member} || echo $?")).trim(), "7");
    pull(&member, "own");
    until("the team's own pull has arrived", || {
        member.run(&["logs", "registry"]).stderr.contains("/v2/own/")
    });
    assert!(!member.run(&["logs", "registry"]).stderr.contains("foreign"));
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn closing_a_port_fails_while_a_silent_machine_serves_it() {
    let timeouts = ["--agent_ping_timeout=1secs", "--max_agent_ping_timeouts=5"];
    let cluster = Cluster::builder().network().workers(1).master_flags(&timeouts).start();
    let (admin, member) = (cluster.admin(), cluster.member());
    admin.ok(&["agents", "deactivate", "m1"]);
    let serve = "echo web > index.html; exec busybox httpd -f -p 80";
    let start = |name, port| ["run", name, "--cpus=0.1", "--min-healthy=1secs", port, "--", serve];
    for (name, port) in
        [("moved", "--publish=8000:80"), ("removed", "--publish=8001:80"), ("stopped", "--publish=8002:80")]
    {
        member.ok(&start(name, port));
    }
    admin.ok(&["agents", "reactivate", "m1"]);
    let w1 = &cluster.machines[1];
    let page = |port: u16| w1.sh(&format!("curl -sm1 {}:{port} || true", w1.ip));

    cluster.agents[1].signal("-STOP");
    let changes: [(&[&str], u16); 5] = [
        (&["run", "--update", "moved", "--publish=127.0.0.1:8000:80"], 8000),
        (&["scale", "moved", "2", "--yes"], 8000),
        (&["rm", "removed", "--yes"], 8001),
        (&["stop", "stopped", "--yes"], 8002),
        (&start("heir", "--publish=127.0.0.1:8001:80"), 8001),
    ];
    for (change, port) in changes {
        let failed = member.run(change);
        let names_both =
            [format!("port {port}/tcp"), w1.ip.to_string()].map(|it| failed.stderr.contains(&it));
        assert!(failed.code == Some(1) && names_both == [true, true], "{failed:?}");
        assert_eq!(page(port), "web");
    }
    let resumed = member.run(&["scale", "stopped", "1", "--yes"]);
    assert!(resumed.code == Some(0) && resumed.stderr.contains(&w1.ip.to_string()), "{resumed:?}");
    cluster.agents[1].signal("-CONT");
    until("the ports are closed", || [8000, 8001].map(page) == ["", ""]);
    until("the old task has ended", || member.run(&["scale", "moved", "1", "--yes"]).code == Some(0));
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn replicas_have_slots_names_and_secrets_as_in_swarm() {
    let site = Site::start();
    let member = site.cluster.member();
    site.write("key", "hidden");
    site.deploy(
        &member,
        "shop",
        "
        services:
          web: {image: 'box:1', stop_grace_period: 0s, scale: 2, environment: {SLOT: '{{.Task.Slot}}'}}
          app: {ON_M1, user: '1000:1000', secrets: [{source: key, uid: '1000', gid: '20', mode: 0440}]}
        secrets: {key: {file: ./key}}",
    );
    let app = |script: &str| exec(&member, "shop/app", script);
    assert_eq!(app("stat -c %u:%g:%a /run/secrets/key").as_deref(), Some("1000:20:440"));
    until("the name has both replicas", || {
        app("nslookup -type=a tasks.web. 127.0.0.11 | grep -c '^Name:'").as_deref() == Some("2")
    });

    let tasks = member.ok(&["tasks", &format!("service:/{TEAM}/shop/web"), "-o", "name"]);
    let slot_of = |task| member.ok(&["exec", task, "--", "/bin/busybox", "sh", "-c", "printf $SLOT"]);
    let mut slots = Vec::from_iter(tasks.lines().map(slot_of));
    slots.sort();
    assert_eq!(slots, ["1", "2"]);
    assert_eq!(member.ok(&["exec", "--user=0", "shop/app", "--", "/bin/busybox", "id", "-u"]).trim(), "0");
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_drain_names_the_volumes_of_a_machine_and_moves_them_on_request() {
    let site = Site::start();
    let (member, admin) = (site.cluster.member(), site.cluster.admin());
    let stack = "{services: {db: {image: 'box:1', stop_grace_period: 0s, volumes: ['data:/data']}}, volumes: {data: }}";
    site.deploy(&member, "shop", stack);
    assert!(exec(&member, "shop/db", "echo kept > /data/rows").is_some());
    let machines = || Vec::from_iter(member.ok(&["volumes"]).lines().skip(1).map(|row| row[..2].to_owned()));
    let from = machines().remove(0);
    let to = if from == "m1" { "m2" } else { "m1" };

    let plan = admin.run(&["agents", "drain", &from, "--dry-run"]).into_combined().1;
    assert!(plan.contains("shop/data (1"), "{plan}");
    admin.ok(&["agents", "drain", &from, "--move-volumes", to, "--yes"]);
    until("only the other machine has the volume", || machines() == [to]);
    assert_eq!(exec(&member, "shop/db", "cat /data/rows").as_deref(), Some("kept"));
}

#[test]
#[ignore = "needs root: cargo xtask machines"]
fn a_large_mount_reaches_every_machine_and_returns_in_a_rollback() {
    let site = Site::start();
    let member = site.cluster.member();
    fs::create_dir(site.dir.path().join("site")).expect("created");
    let numbers = String::from_iter((0..1_000_000).map(|n| format!("{n}\n")));
    site.write("single", &numbers);
    site.write("site/numbers", &numbers);
    let stack = "
        services:
          one: {ON_M1, volumes: ['./site:/site:ro', './single:/single:ro']}
          two: {ON_M2, user: '1000', volumes: ['./site:/site:ro', './single:/single:ro']}";
    let check = |version: &str| {
        for service in ["shop/one", "shop/two"] {
            let seen =
                exec(&member, service, "cmp /single /site/numbers; wc -l < /single; cat /site/version");
            assert_eq!(seen, Some(format!("1000000\n{version}")));
            assert_eq!(exec(&member, service, "touch /site/new"), None);
        }
    };
    for version in ["v1", "v2"] {
        site.write("site/version", version);
        site.deploy(&member, "shop", stack);
        check(version);
    }
    // As after a fresh checkout.
    site.write("site/version", "v2");
    assert_eq!(site.try_deploy(&member, "shop", stack).stdout.matches("unchanged").count(), 2);
    member.ok(&["rollback", "shop", "--yes"]);
    check("v1");
}
