//! Hashes and verifies passwords off the actor, one at a time.
//!
//! Anyone can ask for a login, and each one costs CPU time and 19 MiB. Clients take turns by IP address, so that a
//! flood from one machine neither exhausts the master nor keeps other people from signing in.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use libprocess::http::{Answer, Response};
use libprocess::{Context, Future, Promise};
use mesos_auth::gate::too_many;

use super::Identity;

const CLIENTS_MAX: usize = 128;
const JOBS_PER_CLIENT_MAX: usize = 32;

type Job = Box<dyn FnOnce(&mut Context<Identity>) + Send>;

/// A bounded round-robin queue of password jobs.
pub(crate) struct PasswordQueue<J = Job> {
    clients: VecDeque<(Option<IpAddr>, VecDeque<J>)>,
    is_running: bool,
}

impl<J> PasswordQueue<J> {
    pub(super) fn new() -> Self {
        PasswordQueue { clients: VecDeque::new(), is_running: false }
    }

    /// Returns false if there is no room for the job.
    fn push(&mut self, client: Option<IpAddr>, job: J) -> bool {
        let has_room = self.clients.len() < CLIENTS_MAX;
        match self.clients.iter_mut().find(|(known, _)| *known == client) {
            Some((_, jobs)) if jobs.len() < JOBS_PER_CLIENT_MAX => jobs.push_back(job),
            None if has_room => self.clients.push_back((client, [job].into())),
            _ => return false,
        }
        true
    }

    fn pop(&mut self) -> Option<J> {
        let (client, mut jobs) = self.clients.pop_front()?;
        let job = jobs.pop_front();
        if !jobs.is_empty() {
            self.clients.push_back((client, jobs));
        }
        job
    }
}

impl Identity {
    /// Runs `work` on a blocking thread when it is the turn of `client`. Unless `work` returns a refusal, `respond`
    /// continues on the actor.
    pub(super) fn with_password_work<T: Send + 'static>(
        &mut self,
        client: Option<IpAddr>,
        ctx: &mut Context<Self>,
        work: impl FnOnce() -> Result<T, Response> + Send + 'static,
        respond: impl FnOnce(&mut Identity, T, &mut Context<Self>) -> Future<Response> + Send + 'static,
    ) -> Answer {
        let (promise, response) = Promise::<Future<Response>>::new();
        let job: Job = Box::new(move |ctx| {
            let done = ctx.try_blocking(work);
            ctx.then(done, move |this, done, ctx| {
                // After a panic, the dropped promise responds with 500.
                if let Ok(done) = done {
                    promise.set(done.map_or_else(Future::ready, |value| respond(this, value, ctx)));
                }
                this.run_next_password_job(ctx);
            });
        });
        if !self.passwords.push(client, job) {
            return too_many("logins", Duration::from_secs(1)).into();
        }
        if !self.passwords.is_running {
            self.run_next_password_job(ctx);
        }
        response.flatten().into()
    }

    fn run_next_password_job(&mut self, ctx: &mut Context<Self>) {
        let job = self.passwords.pop();
        self.passwords.is_running = job.is_some();
        if let Some(job) = job {
            job(ctx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_delays_another_client_by_one_job() {
        let mut queue = PasswordQueue::new();
        let queued = (0..1000).filter(|_| queue.push(Some([10, 0, 0, 1].into()), "flood")).count();
        assert_eq!(queued, JOBS_PER_CLIENT_MAX);
        assert!(queue.push(Some([10, 0, 0, 2].into()), "alice"));
        assert_eq!([queue.pop(), queue.pop()], [Some("flood"), Some("alice")]);
    }
}
