use std::sync::mpsc;

use actix::{Actor, ActorContext, Addr, Arbiter, ArbiterHandle, Context, Handler, Message, System};

use crate::{Done, Library};

struct Ball(u64);

impl Message for Ball {
    type Result = ();
}

struct Meet(Addr<Player>);

impl Message for Meet {
    type Result = ();
}

pub(crate) struct Player {
    partner: Option<Addr<Player>>,
    done: Done,
}

impl Actor for Player {
    type Context = Context<Self>;
}

impl Handler<Meet> for Player {
    type Result = ();

    fn handle(&mut self, Meet(partner): Meet, _: &mut Context<Self>) {
        self.partner = Some(partner);
    }
}

impl Handler<Ball> for Player {
    type Result = ();

    fn handle(&mut self, Ball(left): Ball, ctx: &mut Context<Self>) {
        match &self.partner {
            Some(partner) if left > 0 => return partner.do_send(Ball(left - 1)),
            Some(_) => {}
            None => ctx.stop(),
        }
        let _ = self.done.send(());
    }
}

pub(crate) struct Actix(Vec<ArbiterHandle>);

impl Library for Actix {
    type Player = Addr<Player>;

    fn with_threads(n_threads: usize) -> Self {
        let (started, arbiters) = mpsc::channel();
        std::thread::spawn(move || {
            let system = System::new();
            let _ = started.send((0..n_threads).map(|_| Arbiter::new().handle()).collect());
            system.run()
        });
        Actix(arbiters.recv().expect("threads"))
    }

    fn start(&self, thread: usize, done: Done) -> Addr<Player> {
        Player::start_in_arbiter(&self.0[thread], |_| Player { partner: None, done })
    }

    fn introduce(&self, player: &Addr<Player>, partner: Addr<Player>) {
        player.do_send(Meet(partner));
    }

    fn serve(&self, player: &Addr<Player>, n_hits: u64) {
        player.do_send(Ball(n_hits));
    }
}
