use libprocess::{Context, Id, Message, Node, Pid, Process, Runtime};
use serde::{Deserialize, Serialize};

use crate::{Done, Library};

#[derive(Serialize, Deserialize, Message)]
struct Ball(u64);

pub(crate) struct Player {
    partner: Option<Pid<Player>>,
    done: Done,
}

impl Player {
    fn hit(&mut self, Ball(left): Ball, ctx: &mut Context<Self>) {
        match &self.partner {
            Some(partner) if left > 0 => return ctx.send(partner, Ball(left - 1)),
            Some(_) => {}
            None => ctx.terminate_self(),
        }
        let _ = self.done.send(());
    }
}

impl Process for Player {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::hit);
    }
}

pub(crate) struct Libprocess(Node);

impl Library for Libprocess {
    type Player = Pid<Player>;

    fn with_threads(n_threads: usize) -> Self {
        Libprocess(
            Node::builder().runtime(Runtime::new(n_threads).expect("threads")).start().expect("a node"),
        )
    }

    fn start(&self, _thread: usize, done: Done) -> Pid<Player> {
        self.0.spawn(Id::prefix("player"), Player { partner: None, done }).expect("a player")
    }

    fn introduce(&self, player: &Pid<Player>, partner: Pid<Player>) {
        player.call(move |player, _| player.partner = Some(partner));
    }

    fn serve(&self, player: &Pid<Player>, n_hits: u64) {
        self.0.send(player, Ball(n_hits));
    }
}
