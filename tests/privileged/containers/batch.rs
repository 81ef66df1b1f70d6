//! Batch jobs in images and cgroups.

use mesos_testkit::{Person, TEAM, capture, shared_dir};

use super::*;

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_batch_job_and_its_steps_run_in_an_image_within_their_memory() {
    let (test, images, dir) = ("batch_image", shared_dir(), shared_dir());
    let mut image = TestImage::default();
    image.config["config"]["Entrypoint"] =
        serde_json::json!(["/bin/sh", "-c", "echo instead of the command"]);
    image.save(&images.path().join("test:1.tar"));
    let registry = format!("--docker_registry={}", images.path().display());
    let isolation = "--isolation=filesystem/linux,docker/runtime,namespaces/pid,cgroups/mem";
    let (cluster, _) = cluster(test, &[isolation, "--image_providers=docker", &registry]);
    let run = |words: &str, last: &str| {
        capture(
            mesos().args(words.split(' ')).arg(last).current_dir(&dir).env("MESOS_MASTER", cluster.address()),
        )
    };
    let wait_for = |id: &str, state: &str| {
        eventually_is(SOON, "the job's state", format!("{state}\n"), || {
            run("slurm sacct -nPX -o State -j", id).stdout
        });
    };

    fs::write(dir.path().join("input"), "shipped ").expect("written");
    let output = run(
        "submit --image=test:1 --name=copy --output=result --",
        "cat input /etc/name > result; echo $COLOR",
    );
    assert_eq!((output.code, &*output.stdout), (Some(0), "of the image\n"), "{output:?}");
    assert_eq!(fs::read_to_string(dir.path().join("result")).expect("it has come back"), "shipped two");

    let script = "until [ -e $MESOS_SANDBOX/grow ]; do sleep 0.1; done; a=a; while :; do a=$a$a; done";
    assert_eq!(run("submit --image=test:1 --name=grow --mem=64M --detach --", script).stdout, "2\n");
    wait_for("2", "RUNNING");
    let step = run("slurm srun --jobid=2 --chdir=/ /bin/cat", "/etc/name");
    assert_eq!(step.stdout, "two", "{step:?}");
    run("slurm srun --jobid=2 --chdir=/ /bin/sh -c", ": > $MESOS_SANDBOX/grow");
    wait_for("2", "OUT_OF_MEMORY");

    let output = run("submit --image=test:1 --name=words -- cat", "/etc/name");
    assert_eq!((output.code, &*output.stdout), (Some(0), "two"), "{output:?}");

    // A job keeps its image, and the next job gets the new version of the tag.
    let mut push = |color: &str| {
        image.config["config"]["Env"] =
            serde_json::json!(["PATH=/bin", format!("COLOR={color}"), "CUDA_VISIBLE_DEVICES=0"]);
        image.save(&images.path().join("moving:dev.tar"));
    };
    let submit = |name: &str| {
        run(&format!("submit --image=moving:dev --name={name} --"), "echo $COLOR$CUDA_VISIBLE_DEVICES; false")
            .stdout
    };
    push("old");
    assert_eq!(submit("first"), "old\n");
    push("new");
    assert_eq!(submit("second"), "new\n");
    assert_eq!(run("retry --yes", "first").code, Some(0));
    run("wait", "first");
    let outputs = ["1.out.attempt-1", "1.out"]
        .map(|it| fs::read_to_string(dir.path().join("first.results").join(it)).ok());
    assert_eq!(outputs.each_ref().map(Option::as_deref), [Some("old\n"); 2]);

    for flags in [
        "--image=test:1 --chdir=/tmp",
        "--image=test:1 --ship=never",
        "--image=test:1 --volume=/srv:/data --chdir=/data/../tmp",
        "--chdir=/dev/shm",
    ] {
        let refused = run(&format!("submit --name=lost {flags} --"), "echo > file");
        assert!(refused.code == Some(2) && refused.stderr.contains("--volume="), "{refused:?}");
    }
    eventually_is(SOON, "no cgroup is left", 0, || groups(test).len());
    remove_roots(test);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn only_the_job_of_a_personal_user_is_a_login_shell() {
    // Every Debian system has this user.
    let (cluster, user) = (Cluster::start(), "games");
    let (member, personal) = (cluster.member(), cluster.add_person(user, TEAM, "member"));
    cluster.admin().ok(&["admin", "teams", "allow", TEAM, &format!("user={user}")]);
    let srun = |person: &Person, script| {
        person.run(&["slurm", "srun", "--chdir=/", "--mem=200M", "sh", "-c", script])
    };
    // access(2) obeys the devices cgroup.
    let script = "grep -E '^(NoNewPrivs|Seccomp):' /proc/self/status | cut -f2 | xargs
        unshare -Urm mount -t tmpfs none /mnt && echo mounts
        /usr/bin/test -r /dev/kmsg && echo devices
        grep -qsa 'mesos.maste[r]' /proc/[0-9]*/cmdline && echo processes";
    assert_eq!(srun(&personal, script).stdout, "0 0\nmounts\ndevices\nprocesses\n");
    assert_eq!(srun(&member, script).stdout, "1 2\n");

    let forged = r#"--env=MESOS_PROCESS_OPTIONS={"job":"login"}"#;
    let task = personal.run(&["execute", forged, "--command=grep -q '^Seccomp:.2' /proc/self/status"]);
    assert_eq!(task.code, Some(0), "only the queue chooses the profile: {task:?}");

    for person in [&member, &personal] {
        let output = srun(person, "tail /dev/zero; echo status $?; exit 1");
        assert!(output.stdout == "status 137\n" && output.stderr.contains("out of memory"), "{output:?}");
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn the_jobs_of_teammates_share_neither_a_uid_nor_tmp() {
    // An agent that works in `/tmp` cannot replace it.
    let dir = tempfile::tempdir_in("/var/tmp").expect("a directory");
    fs::set_permissions(&dir, std::os::unix::fs::PermissionsExt::from_mode(0o755)).expect("changed");
    let cluster = Cluster::builder().dir(dir).start();
    let people = [cluster.member(), cluster.add_person("bob", TEAM, "member")];
    let [first, second] = people.map(|person| {
        person.ok(&["slurm", "srun", "--chdir=/", "sh", "-c", "mkdir /tmp/same && ls /tmp && id -u"])
    });
    assert!(
        first.starts_with("same\n19") && second.starts_with("same\n19") && first != second,
        "{first} {second}"
    );
}
