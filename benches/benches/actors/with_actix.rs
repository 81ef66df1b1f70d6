use std::sync::mpsc;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, Arbiter, ArbiterHandle, AtomicResponse, Context, Handler,
    Message, System, fut,
};

use crate::{Done, Handlers, Library};

struct Ball(u64);

impl Message for Ball {
    type Result = ();
}

struct AsyncBall(u64);

impl Message for AsyncBall {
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
        self.hit(left, Handlers::Synchronous, ctx);
    }
}

impl Handler<AsyncBall> for Player {
    type Result = AtomicResponse<Self, ()>;

    fn handle(&mut self, AsyncBall(left): AsyncBall, _: &mut Context<Self>) -> Self::Result {
        let hit =
            fut::ready(()).map(move |(), player: &mut Player, ctx| player.hit(left, Handlers::Async, ctx));
        AtomicResponse::new(Box::pin(hit))
    }
}

fn send_ball(to: &Addr<Player>, n_hits: u64, handlers: Handlers) {
    match handlers {
        Handlers::Synchronous => to.do_send(Ball(n_hits)),
        Handlers::Async => to.do_send(AsyncBall(n_hits)),
    }
}

impl Player {
    fn hit(&mut self, left: u64, handlers: Handlers, ctx: &mut Context<Self>) {
        match &self.partner {
            Some(partner) if left > 0 => return send_ball(partner, left - 1, handlers),
            Some(_) => {}
            None => ctx.stop(),
        }
        let _ = self.done.send(());
    }
}

pub(crate) struct Actix {
    arbiters: Vec<ArbiterHandle>,
    handlers: Handlers,
}

impl Library for Actix {
    type Player = Addr<Player>;

    fn new(n_threads: usize, handlers: Handlers) -> Self {
        let (started, arbiters) = mpsc::channel();
        std::thread::spawn(move || {
            let system = System::new();
            let _ = started.send((0..n_threads).map(|_| Arbiter::new().handle()).collect());
            system.run()
        });
        Actix { arbiters: arbiters.recv().expect("threads"), handlers }
    }

    fn start(&self, thread: usize, done: Done) -> Addr<Player> {
        Player::start_in_arbiter(&self.arbiters[thread], |_| Player { partner: None, done })
    }

    fn introduce(&self, player: &Addr<Player>, partner: Addr<Player>) {
        player.do_send(Meet(partner));
    }

    fn serve(&self, player: &Addr<Player>, n_hits: u64) {
        send_ball(player, n_hits, self.handlers);
    }
}
