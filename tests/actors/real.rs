//! Actors in this process, and on real masters and agents.

use std::time::Duration;

use libprocess::{Future, FutureError, Process};
use mesos_actors::{ActorError, ActorOptions, ActorRef, Cluster, ConnectOptions, SpawnError};
use mesos_testkit::{self as kit, Daemon, SOON, eventually_is, eventually_ok, get_json, signal};

use crate::program::{self, Counter, RESOURCES, Request, Wait};

pub(crate) const BROKEN_AGENT: &str = "BROKEN_AGENT";

struct RealTime;

impl Wait for RealTime {
    fn wait_for<T: Send + 'static>(&mut self, future: Future<T>) -> Result<T, FutureError> {
        future.wait(SOON)
    }
}

const IN_OWN_PROCESS: &str = "TEST_IN_OWN_PROCESS";

fn options(port: u16) -> ConnectOptions {
    let mut options = ConnectOptions::new(&format!("127.0.0.1:{port}")).unwrap();
    options.timeout = SOON;
    options
}

fn connect(port: u16) -> Cluster {
    Cluster::connect(program::types(), options(port)).unwrap()
}

pub(crate) fn connect_as_member(mesos: &kit::Cluster) -> Cluster {
    let mut options = options(mesos.port);
    options.role = kit::TEAM.to_owned();
    options.account = Some(mesos_actors::Account::new("mia", mesos.member().token));
    options.tls = Some(libprocess::Tls::anonymous(Some(mesos.master_keys().join("authority.crt"))));
    Cluster::connect(program::types(), options).unwrap()
}

fn executors(mesos: &kit::Cluster) -> impl Iterator<Item = u32> {
    mesos.machines.iter().flat_map(|machine| kit::processes_in(&machine.dir.join("agent/slaves")))
}

pub(crate) fn signal_executors(mesos: &kit::Cluster, signal: nix::sys::signal::Signal) {
    let send =
        |pid: &u32| nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid.cast_signed()), signal).is_ok();
    assert!(Vec::from_iter(executors(mesos)).into_iter().filter(send).count() > 0);
}

/// Returns the PID of the process that runs the actor. Retries, because an instance may be dying.
fn os_pid(cluster: &Cluster, actor: &ActorRef) -> u32 {
    let ask = || cluster.node().ask(actor, Request::OsPid, Duration::from_secs(5)).wait(SOON);
    eventually_ok(SOON, "the actor replies", ask) as u32
}

/// Shuts the program down, and checks that it leaves no framework behind.
fn shut_down(cluster: &Cluster, port: u16) {
    assert_eq!(cluster.shutdown().wait(SOON), Ok(Ok(())));
    eventually_is(SOON, "frameworks", Some(0), || {
        get_json(port, "/state")["frameworks"].as_array().map(Vec::len)
    });
}

pub(crate) fn the_program_runs_in_one_process() {
    program::run(&Cluster::in_process(program::types()).unwrap(), &mut RealTime);
}

pub(crate) fn the_program_runs_on_a_cluster() {
    let local = kit::Local::start(&["--agents=2"]);
    program::run(&connect(local.port), &mut RealTime);
}

pub(crate) fn invalid_actors_are_refused() {
    #[derive(serde::Serialize)]
    struct Unregistered;
    impl Process for Unregistered {}

    let cluster = Cluster::in_process(program::types()).unwrap();
    cluster.spawn("taken", Counter(0), RESOURCES).unwrap();
    let spawn = |name, resources| cluster.spawn(name, Counter(0), resources).unwrap_err();
    let with = |options| cluster.spawn("a", Counter(0), options).unwrap_err();
    let unregistered = cluster.spawn("a", Unregistered, RESOURCES).unwrap_err();
    let errors = [
        unregistered,
        spawn("a/b", RESOURCES),
        spawn("a", "cpus"),
        spawn("a", "cpu:1;mem:1"),
        spawn("taken", RESOURCES),
        with(ActorOptions { constraints: vec!["rack:NEAR".to_owned()], ..RESOURCES.into() }),
        with(ActorOptions { environment: [("A=".to_owned(), String::new())].into(), ..RESOURCES.into() }),
        with(ActorOptions { environment: [("PATH".to_owned(), String::new())].into(), ..RESOURCES.into() }),
    ];
    use SpawnError::{
        Constraint, MissingResources, Name, Node, Resources, SharedEnvironment, UnknownType, Variable,
    };
    assert!(
        matches!(
            errors,
            [
                UnknownType(_),
                Name(_),
                Resources(_),
                MissingResources(_),
                Node(_),
                Constraint(_),
                Variable(_),
                SharedEnvironment(_)
            ]
        ),
        "{errors:?}"
    );
}

pub(crate) fn a_task_has_its_options_and_a_busy_actor_is_not_flooded() {
    let mesos = kit::Cluster::builder().agent_flags(&["--attributes=rack:r1"]).start();
    let cluster = connect_as_member(&mesos);
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
    let libraries =
        maps.split_whitespace().filter(|path| path.contains(".so")).chain(["/bin/sh"]).collect::<Vec<_>>();
    std::fs::create_dir(mesos.dir.path().join("images")).unwrap();
    kit::TestImage::with(&libraries).save(&mesos.dir.path().join("images/test:1.tar"));
    // Without root, an image needs user namespaces, which Ubuntu restricts. The agent is not asked, because it could be wrong.
    let unshare = std::process::Command::new("unshare").args(["--map-root-user", "--mount", "true"]).output();
    let runs_images = unshare.unwrap().status.success();
    let in_rack = |rack: &str| ActorOptions {
        environment: [("ANSWER".to_owned(), "42".to_owned())].into(),
        image: runs_images.then(|| "test:1".to_owned()),
        constraints: vec![format!("rack:IS:{rack}")],
        .."cpus:0.1;mem:256".into()
    };
    cluster.spawn("unplaceable", Counter(0), in_rack("r2")).unwrap();
    let busy = cluster.spawn("busy", Counter(0), in_rack("r1")).unwrap();
    let length = |name: &str| cluster.node().ask(&busy, Request::Variable(name.to_owned()), SOON).wait(SOON);
    assert_eq!(length("ANSWER"), Ok("42".len() as u64));
    if runs_images {
        assert_eq!(length("COLOR"), Ok("of the image".len() as u64));
    }
    assert!(!mesos.ok(&["tasks"]).contains("unplaceable"));

    cluster.node().send(&busy, Request::Block);
    (0..40).for_each(|_| cluster.node().send(&busy, Request::Padding("x".repeat(1 << 20))));
    // The proxy polls once a second, and would send more after each poll.
    let forwarded = || {
        let activity = mesos.ok(&["actors", "busy", "--for=3s", "--json"]);
        let activity: libprocess::inspect::Activity = serde_json::from_str(&activity).unwrap();
        let count =
            |name| activity.flows.iter().filter(|it| it.name.ends_with(name)).map(|it| it.count).sum::<u64>();
        (count("::Poll") >= 2).then(|| count("::Forward"))
    };
    eventually_is(SOON, "messages forwarded to a blocked actor", Some(0), forwarded);
    // In an image, the executor's working directory has no path on the host.
    let executor = kit::processes_with("").into_iter().filter_map(|pid| {
        let environment = std::fs::read(format!("/proc/{pid}/environ")).ok()?;
        environment.split(|byte| *byte == 0).find(|it| *it == b"ANSWER=42")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        status.split("RssAnon:").nth(1)?.split_whitespace().next()?.parse::<u64>().ok()
    });
    let kilobytes = executor.max().unwrap();
    assert!(kilobytes < 40 << 10, "the executor has {kilobytes} kB");
}

pub(crate) fn a_killed_process_is_restarted() {
    let mesos = kit::Cluster::open();
    let cluster = connect(mesos.port);
    let counter = cluster.spawn("counter", Counter(0), RESOURCES).unwrap();
    let first = os_pid(&cluster, &counter);
    signal(first, "-KILL");
    assert_ne!(os_pid(&cluster, &counter), first);
    let current = counter.ready().wait(SOON).unwrap().unwrap().task_id;
    kit::eventually(SOON, "`mesos why` explains the current instance", || {
        mesos.run(&["why", "counter"]).stdout.starts_with(&format!("Task {current} is running"))
    });
    shut_down(&cluster, mesos.port);
}

pub(crate) fn an_actor_moves_when_its_machine_dies() {
    let mut mesos = kit::Cluster::open();
    let cluster = connect(mesos.port);
    let counter = cluster.spawn("counter", Counter(0), RESOURCES).unwrap();
    let (first, placement) = (os_pid(&cluster, &counter), counter.ready().wait(SOON).unwrap().unwrap());
    // The executor falls silent, and replacing the agent kills it.
    signal(first, "-STOP");
    // Its other threads keep running until the main thread has handled the signal.
    kit::eventually(SOON, "the executor stops", || {
        std::fs::read_to_string(format!("/proc/{first}/stat")).unwrap().contains(") T ")
    });
    mesos.agents[0] = kit::agent(mesos.port, &mesos.dir.path().join("second"));
    let second = os_pid(&cluster, &counter);
    signal(first, "-KILL");
    assert_ne!(second, first);
    assert_ne!(counter.ready().wait(SOON).unwrap().unwrap().agent_id, placement.agent_id);
    shut_down(&cluster, mesos.port);
}

pub(crate) fn an_actor_keeps_its_state_when_a_secure_master_restarts() {
    let (dir, port) = (tempfile::tempdir().unwrap(), kit::free_port());
    let keys = kit::OwnCertificates::new(&dir.path().join("keys"), "127.0.0.1");
    let start_master = || Daemon::start(keys.secure(&mut kit::master_command(port, dir.path())));
    let master = start_master();
    let _agent = Daemon::start(keys.secure(&mut kit::agent_command(port, dir.path())));
    let mut options = options(port);
    options.account = Some(mesos_auth::Account::read(&keys.file("admin.json")).unwrap());
    options.tls = Some(libprocess::Tls::anonymous(Some(keys.file("authority.crt"))));
    let cluster = Cluster::connect(program::types(), options).unwrap();
    let add = |actor: &ActorRef| cluster.node().ask(actor, Request::Add(1), SOON).wait(SOON);
    let old = cluster.spawn("old", Counter(0), RESOURCES).unwrap();
    assert_eq!(add(&old), Ok(1));

    drop(master);
    assert_eq!(add(&old), Ok(2));
    let new = cluster.spawn("new", Counter(0), RESOURCES).unwrap();
    let _master = start_master();
    assert_eq!(add(&new), Ok(1));
    assert_eq!(add(&old), Ok(3));
    assert_eq!(cluster.shutdown().wait(SOON), Ok(Ok(())));
}

pub(crate) fn a_program_that_cannot_run_fails_once_or_uses_another_agent() {
    let mesos = kit::Cluster::open();
    let mut broken = kit::agent_command(mesos.port, &mesos.dir.path().join("broken"));
    let cluster = connect(mesos.port);
    // Fills most of the healthy agent, so that the broken agent is preferred.
    os_pid(&cluster, &cluster.spawn("large", Counter(0), "cpus:3;mem:64").unwrap());
    let _broken =
        Daemon::start(broken.arg(format!(r#"--executor_environment_variables={{"{BROKEN_AGENT}":"1"}}"#)));
    mesos.wait_for_agents(2);
    let n_failed = || get_json(mesos.port, "/metrics/snapshot")["master/tasks_failed"].as_f64();

    let failed = cluster.spawn("medium", Counter(0), "cpus:2;mem:64").unwrap().ready().wait(SOON);
    assert!(matches!(failed, Ok(Err(ActorError::CannotStart { .. }))), "{failed:?}");
    eventually_is(SOON, "failed tasks", Some(3.0), n_failed);
    os_pid(&cluster, &cluster.spawn("small", Counter(0), RESOURCES).unwrap());
    assert_eq!(cluster.shutdown().wait(SOON), failed.map(|result| result.map(drop)));
}

pub(crate) fn an_agent_downloads_the_program_once_for_all_runs() {
    let mesos = kit::Cluster::open();
    for _ in 0..2 {
        let cluster = connect(mesos.port);
        os_pid(&cluster, &cluster.spawn("counter", Counter(0), RESOURCES).unwrap());
        shut_down(&cluster, mesos.port);
    }
    let agent = get_json(mesos.port, "/slaves")["slaves"][0]["port"].as_u64().unwrap() as u16;
    let cached = get_json(agent, "/metrics/snapshot")["containerizer/fetcher/cache_size_used_bytes"].as_f64();
    assert_eq!(cached, Some(std::fs::metadata("/proc/self/exe").unwrap().len() as f64));
}

pub(crate) fn a_blocked_actor_delays_no_other_and_fails_the_shutdown() {
    // All clusters in a process share the threads for actors, and this test blocks one for good.
    if std::env::var_os(IN_OWN_PROCESS).is_none() {
        let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
        alone.env(IN_OWN_PROCESS, "1").arg("a_blocked_actor_delays_no_other");
        assert!(kit::output_of(&mut alone).contains("1 passed"));
        return;
    }
    let cluster = Cluster::in_process(program::types()).unwrap();
    let stop_timeout = Duration::from_millis(100);
    let blocked =
        cluster.spawn("blocked", Counter(0), ActorOptions { stop_timeout, ..RESOURCES.into() }).unwrap();
    cluster.node().send(&blocked, Request::Block);
    for _ in 0..100 {
        let other = cluster.spawn("other", Counter(0), RESOURCES).unwrap();
        os_pid(&cluster, &other);
        assert_eq!(other.stop().wait(SOON), Ok(Ok(())));
    }
    assert_eq!(
        cluster.shutdown().wait(SOON),
        Ok(Err(ActorError::StopTimedOut { actor: "blocked".to_owned(), timeout: stop_timeout }))
    );
}
