//! Fetching of command URIs.

use super::*;

#[test]
fn uris_are_fetched_before_the_command_runs() {
    let cluster = AgentFixture::start();
    let source = tempfile::tempdir().unwrap();
    let program = source.path().join("tool");
    std::fs::write(&program, "#!/bin/sh\necho fetched\n").unwrap();
    let mut task = shell("t", "./tool");
    task.command.as_mut().unwrap().uris = vec![command_info::Uri {
        value: program.display().to_string(),
        executable: Some(true),
        ..Default::default()
    }];
    cluster.run(&framework(), task);
    cluster.until_state("t", TaskState::TaskFinished);
    assert_eq!(std::fs::read_to_string(cluster.sandbox("t").join("stdout")).unwrap(), "fetched\n");
    cluster.stop();
}

#[test]
fn a_file_that_many_tasks_want_is_downloaded_once() {
    use std::io::{BufRead, BufReader, Write};
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let uri = format!("http://{}/words", listener.local_addr().unwrap());
    let n_asked = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let asked = n_asked.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            asked.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
            let lines = BufReader::new(stream.try_clone().unwrap()).lines().map(Result::unwrap);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            stream
                .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\nConnection: close\r\n\r\nwords\n")
                .unwrap();
        }
    });
    let cluster = AgentFixture::start();
    for n in 0..6 {
        let mut task = shell(&format!("t{n}"), "cat words; echo more >> words");
        let uri = command_info::Uri { value: uri.clone(), cache: Some(true), ..Default::default() };
        task.command.as_mut().unwrap().uris = vec![uri];
        cluster.run(&framework(), task);
    }
    for n in 0..6 {
        let id = format!("t{n}");
        cluster.until_state(&id, TaskState::TaskFinished);
        // Changes that other tasks made to their copies are not visible.
        assert_eq!(std::fs::read_to_string(cluster.sandbox(&id).join("stdout")).unwrap(), "words\n");
    }
    assert_eq!(n_asked.load(std::sync::atomic::Ordering::SeqCst), 1);
    let errors = |n| std::fs::read_to_string(cluster.sandbox(&format!("t{n}")).join("stderr")).unwrap();
    assert_eq!(
        (0..6).map(errors).filter(|text| text.contains("fetched `http")).count(),
        1,
        "the first is told"
    );
    cluster.stop();
}

#[test]
fn a_file_with_a_digest_is_verified_and_cached_by_its_content() {
    // The digest of "abc", from FIPS 180-2.
    const DIGEST: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let cluster = AgentFixture::start();
    let source = tempfile::tempdir().unwrap();
    std::fs::write(source.path().join("forged"), "abd").unwrap();
    std::fs::write(source.path().join("genuine"), "abc").unwrap();
    use TaskState::{TaskFailed, TaskFinished};
    for (name, state) in [("forged", TaskFailed), ("genuine", TaskFinished), ("missing", TaskFinished)] {
        let mut task = shell(name, "true");
        let value = format!("{}/{name}#sha256={DIGEST}", source.path().display());
        task.command.as_mut().unwrap().uris =
            vec![command_info::Uri { value, cache: Some(true), ..Default::default() }];
        cluster.run(&framework(), task);
        cluster.until_state(name, state);
    }
    assert_eq!(std::fs::read_to_string(cluster.sandbox("missing").join("missing")).unwrap(), "abc");
    cluster.stop();
}

#[test]
fn an_archive_that_many_tasks_want_is_extracted_once_and_each_task_may_change_its_copy() {
    let cluster = AgentFixture::start();
    let source = tempfile::tempdir().unwrap();
    let pack = "mkdir -p app/lib && echo old > app/conf && ln app/conf app/same && ln -s conf app/link && mkfifo app/fifo \
                && echo 'echo ran' > app/lib/run && chmod 750 app/lib/run && touch -d @1000 app/lib/run app/lib && chmod 710 app/lib \
                && tar czf app.tgz app";
    assert!(
        std::process::Command::new("sh").args(["-c", pack]).current_dir(&source).status().unwrap().success()
    );
    let run = |id: &str| {
        let show = "app/lib/run; echo new >> app/link; cat app/same; stat -c '%a %Y' app/lib/run; stat -c '%a %Y' app/lib; \
                    stat -c %F app/fifo; ls";
        let mut task = shell(id, show);
        let value = source.path().join("app.tgz").display().to_string();
        task.command.as_mut().unwrap().uris =
            vec![command_info::Uri { value, cache: Some(true), ..Default::default() }];
        cluster.run(&framework(), task);
        cluster.until_state(id, TaskState::TaskFinished);
        let shown = std::fs::read_to_string(cluster.sandbox(id).join("stdout")).unwrap();
        assert_eq!(shown, "ran\nold\nnew\n750 1000\n710 1000\nfifo\napp\nstderr\nstdout\n", "task {id}");
    };
    ["t0", "t1", "t2"].into_iter().for_each(run);
    let sandbox = cluster.sandbox("t0");
    let cache = sandbox.ancestors().map(|it| it.join("fetch")).find(|it| it.exists()).unwrap();
    let entries = std::fs::read_dir(cache).unwrap().map(|it| it.unwrap().path());
    let trees: Vec<_> = entries.filter(|it| it.join("app").exists()).collect();
    assert_eq!(trees.len(), 1);
    // No task gets an incomplete tree.
    std::fs::remove_file(trees[0].join("app/lib/run")).unwrap();
    run("t3");
    mesos_testkit::eventually(mesos_testkit::SOON, "the incomplete tree is deleted", || !trees[0].exists());
    cluster.stop();
}
