//! Named groups across nodes.

use std::sync::mpsc::channel;
use std::time::Duration;

use libprocess::sim::{SimNode, Simulation, check};
use libprocess::{GroupSync, Pid};
use mesos_testkit::eventually_is;

use crate::support::{Idle, Inbox, SOON, listening, nodes};

#[test]
fn nodes_that_share_a_seed_see_each_others_members() {
    let all = [listening(), listening(), listening()];
    let inboxes = all.each_ref().map(|node| {
        node.spawn(GroupSync::ID, GroupSync::new([all[0].address()])).unwrap();
        let (inbox, received) = Inbox::<u32>::new();
        let inbox = node.spawn("inbox", inbox).unwrap();
        inbox.call(|_, ctx| ctx.join("readers"));
        (inbox, received)
    });
    eventually_is(SOON, "all members", 3, || all[2].members("readers").len());
    assert_eq!(inboxes[2].0.dispatch(|_, ctx| ctx.publish("readers", 7_u32)).wait(SOON), Ok(3));
    assert_eq!(inboxes.each_ref().map(|(_, received)| received.recv_timeout(SOON)), [Ok(7); 3]);
    all[1].terminate(&inboxes[1].0);
    eventually_is(SOON, "an exited member to leave", 2, || all[2].members("readers").len());
}

fn start(sim: &mut Simulation, node: SimNode, seed: SimNode) -> Pid<Idle> {
    sim.spawn(node, GroupSync::ID, GroupSync::new([sim.address(seed)])).unwrap();
    let member = sim.spawn(node, "member", Idle).unwrap();
    member.call(|_, ctx| ctx.join("workers"));
    member
}

#[test]
fn membership_converges_after_loss_partitions_and_crashes() {
    check(0..10, |sim| {
        let [a, b, c] = nodes(sim);
        sim.network().loss(0.2).duplication(0.1);
        let [_, watcher, leaving] = [a, b, c].map(|node| start(sim, node, a));
        let (sender, sizes) = channel();
        watcher
            .call(|_, ctx| ctx.watch_group("workers", move |_, members, _| _ = sender.send(members.len())));
        let expect = |sim: &mut Simulation, size| {
            sim.run_for(Duration::from_secs(30));
            assert_eq!(sizes.try_iter().last(), Some(size));
        };
        sim.run_for(Duration::from_secs(5));
        sim.network().loss(0.0);
        expect(sim, 3);
        sim.network().partition(&[a], &[b, c]);
        expect(sim, 2);
        sim.network().heal();
        expect(sim, 3);
        leaving.call(|_, ctx| ctx.leave("workers"));
        expect(sim, 2);
        sim.crash(a);
        expect(sim, 1);
        sim.restart(a);
        start(sim, a, a);
        expect(sim, 2);
    });
}

#[test]
fn leaves_learn_of_each_other_only_through_their_hub() {
    check(0..10, |sim| {
        let [hub, one, other] = nodes(sim);
        sim.network().partition(&[one], &[other]);
        sim.spawn(hub, GroupSync::ID, GroupSync::hub()).unwrap();
        for leaf in [one, other] {
            sim.spawn(leaf, GroupSync::ID, GroupSync::leaf(sim.address(hub))).unwrap();
            sim.spawn(leaf, "member", Idle).unwrap().call(|_, ctx| ctx.join("workers"));
        }
        let observer = sim.reference(one).unwrap();
        sim.run_for(Duration::from_secs(1));
        assert_eq!(observer.members("workers").len(), 2);
        sim.crash(other);
        sim.run_for(Duration::from_secs(30));
        assert_eq!(observer.members("workers").len(), 1);
    });
}
