use libprocess::{Context, Id, Message, Node, Pid, Process, Runtime};
use serde::{Deserialize, Serialize};

use crate::{Done, Handlers, Library};

#[derive(Serialize, Deserialize, Message)]
struct Ball(u64);

pub(crate) struct Player {
    partner: Option<Pid<Player>>,
    done: Done,
    handlers: Handlers,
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
        match self.handlers {
            Handlers::Synchronous => ctx.install(Self::hit),
            Handlers::Async => ctx.install_async(async |player, ball: Ball, ctx| player.hit(ball, ctx)),
        }
    }
}

pub(crate) struct Libprocess {
    node: Node,
    handlers: Handlers,
}

impl Library for Libprocess {
    type Player = Pid<Player>;

    fn new(n_threads: usize, handlers: Handlers) -> Self {
        let runtime = Runtime::new(n_threads).expect("threads");
        Libprocess { node: Node::builder().runtime(runtime).start().expect("a node"), handlers }
    }

    fn start(&self, _thread: usize, done: Done) -> Pid<Player> {
        let player = Player { partner: None, done, handlers: self.handlers };
        self.node.spawn(Id::prefix("player"), player).expect("a player")
    }

    fn introduce(&self, player: &Pid<Player>, partner: Pid<Player>) {
        player.call(move |player, _| player.partner = Some(partner));
    }

    fn serve(&self, player: &Pid<Player>, n_hits: u64) {
        self.node.send(player, Ball(n_hits));
    }
}
