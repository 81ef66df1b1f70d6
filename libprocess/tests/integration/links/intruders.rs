//! Peers that spoof addresses or send malformed data.

use mesos_testkit::eventually;

use libprocess::daemon::DaemonContext;

use super::*;

#[test]
fn the_refusal_of_another_link_version_names_both_versions() {
    let a = node();
    let peer = confirmer();
    let (stream, head) = upgrade(&a, 3, peer);
    assert!(head.starts_with("HTTP/1.1 426 "), "{head}");
    let text = String::from_utf8(rest(stream)).unwrap();
    assert_eq!(text, "you speak version 3 of the link, this node version 2\n");
    let (mut stream, head) = upgrade(&a, VERSION, peer);
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    stream.write_all(&greeting(9, peer)).unwrap();
    rest(stream);
}

#[test]
fn a_program_cannot_announce_the_address_of_another_node() {
    let (a, b) = (node(), node());
    let ((asker, exits), (answerer, _)) = (peer(&a, "asker"), peer(&b, "answerer"));
    // Before there is a link, and while there is one.
    for n in 1..=2 {
        let (stream, head) = upgrade(&a, VERSION, b.address());
        assert!(head.starts_with("HTTP/1.1 403 "), "{head}");
        let text = String::from_utf8(rest(stream)).unwrap();
        assert!(text.contains(&format!("the node at {} does not confirm", b.address())), "{text}");
        send(&asker, &remote(&answerer), Echo(n, vec![]));
        eventually(SOON, "an answer", || n_notes(&asker) == n as usize);
    }
    // Not a port that was free a moment ago, because another test may use it now.
    let nowhere = SocketAddr::from(([127, 0, 0, 1], 1));
    for (announced, why) in [(nowhere, "LIBPROCESS_ADVERTISE_IP"), (a.address(), "the address of this node")]
    {
        let (stream, head) = upgrade(&a, VERSION, announced);
        let text = String::from_utf8(rest(stream)).unwrap();
        assert!(head.starts_with("HTTP/1.1 403 "), "{head}{text}");
        assert!(text.contains(why), "{head}{text}");
    }
    assert!(exits.try_recv().is_err());
}

#[test]
fn an_accepting_node_cannot_use_the_token_of_the_connecting_one() {
    let (victim, target) = (node(), node());
    let (from, _exits) = peer(&victim, "from");
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    send(&from, &Upid::new("x", relay.local_addr().unwrap()), Note(1, vec![]));
    let (mut asked, _) = relay.accept().unwrap();
    let request = read_until(&mut asked, b"\r\n\r\n");
    // Repeats the request with its token, while the victim waits for an answer.
    let mut stream = TcpStream::connect(target.address()).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    stream.write_all(&request).unwrap();
    assert!(read_until(&mut stream, b"\r\n").starts_with(b"HTTP/1.1 403 "));
}

#[test]
fn a_node_can_only_send_in_the_name_of_its_own_processes() {
    let (a, b) = (node(), node());
    let ((liar, _), (hearer, _), (other, _)) = (peer(&a, "liar"), peer(&b, "hearer"), peer(&b, "other"));
    let (to, local) = (remote(&hearer), remote(&other));
    liar.call(move |_, ctx| {
        for name in [local, Upid::new("master", ([10, 0, 0, 1], 5050).into())] {
            ctx.send_as(&name, &to, Note(1, vec![]));
        }
        ctx.send(&to, Note(2, vec![]));
    });
    a.send(remote(&hearer), Note(3, vec![]));
    eventually(SOON, "what is true", || n_notes(&hearer) == 2);
    let mut notes = notes(&hearer);
    notes.sort_by_key(|note| note.1);
    assert_eq!((&notes[0].0, notes[0].1), (&remote(&liar), 2));
    // The anonymous sender is the other program, not this one.
    assert_eq!(notes[1].1, 3);
    assert_ne!(notes[1].0, Upid::anonymous());
    assert!(!notes[1].0.is_anonymous());
}

#[test]
fn invalid_bytes_close_only_their_own_connection() {
    let (a, b) = (node(), node());
    let ((asker, exits), (answerer, _)) = (peer(&a, "asker"), peer(&b, "answerer"));
    link(&asker, &remote(&answerer));
    let peer_address = confirmer();
    let after_greeting: [&[u8]; 5] = [
        b"",
        // A length above the limit. It is refused before the rest arrives.
        b"\xff\xff\xff\xff",
        // An unknown kind of frame, an unknown name number, and bytes left over.
        b"\x01\x00\x00\x00\x09",
        b"\x07\x00\x00\x00\x01\x00\x05\x00\x05\x00\x00",
        b"\x02\x00\x00\x00\x00\x00",
    ];
    for garbage in after_greeting {
        let (mut stream, _) = upgrade(&b, VERSION, peer_address);
        stream.write_all(&greeting(VERSION, peer_address)).unwrap();
        stream.write_all(garbage).unwrap();
        if garbage.is_empty() {
            // EOF in the middle of a frame.
            stream.write_all(b"\x10\x00\x00\x00\x01").unwrap();
            stream.shutdown(Shutdown::Write).unwrap();
        }
        rest(stream);
    }
    let (mut stream, _) = upgrade(&b, VERSION, peer_address);
    stream.write_all(b"not a greeting").unwrap();
    rest(stream);
    send(&asker, &remote(&answerer), Echo(1, vec![]));
    eventually(SOON, "an answer", || numbers(&asker) == [1]);
    assert!(exits.try_recv().is_err());
}
