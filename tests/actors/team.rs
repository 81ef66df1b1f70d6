//! Actors that belong to a team. This test's executable is their program, and their client.

use std::path::PathBuf;

use libprocess::{Addr, Context, HandlerResult, Message, Process};
use mesos_actors::{Deployment, ServiceOptions, Team};
use mesos_api::actors::claim_entry;
use mesos_api::store::Transaction;
use mesos_testkit::{self as kit, Person, SOON, TEAM, capture, eventually, output_of};
use serde::{Deserialize, Serialize};

use crate::program::RESOURCES;
use crate::real;

/// Makes this executable add to the actor that it names, and print the sum.
const CLIENT: &str = "ADD_TO_ACTOR";

#[derive(Serialize, Deserialize, Message)]
#[message(reply = u64)]
struct Add(u64);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Tally(u64);

#[libprocess::handlers]
impl Process for Tally {
    async fn on_start(&mut self, ctx: &mut Context<Self>) -> HandlerResult {
        self.0 = ctx.saved_state().await?.unwrap_or_default();
        Ok(())
    }

    /// A deployed instance adds 1, which shows that it could still save.
    async fn on_stop(&mut self, ctx: &mut Context<Self>) -> HandlerResult {
        if std::env::var_os("FACTOR").is_some() {
            ctx.save_state(&(self.0 + 1)).await?;
        }
        Ok(())
    }

    #[handler]
    async fn add(&mut self, Add(n): Add, ctx: &mut Context<Self>) -> HandlerResult<u64> {
        self.0 += n * std::env::var("FACTOR").map_or(Ok(1), |factor| factor.parse())?;
        ctx.save_state(&self.0).await?;
        Ok(self.0)
    }
}

/// Exits if this process is a deployed actor or a client.
pub(crate) fn run_if_deployed_or_client() {
    let mut deployment = Deployment::new("tallies");
    let secrets = [("FACTOR".to_owned(), "factor".to_owned())].into();
    deployment.add("tally", Tally(0), ServiceOptions { secrets, ..RESOURCES.into() });
    deployment.run_if_deployed();

    let Ok(name) = std::env::var(CLIENT) else { return };
    let team = Team::connect().unwrap();
    match team.find(&name).wait(SOON).unwrap() {
        Ok(tally) => {
            println!("{}", team.node().ask(Addr::<Tally>::new(tally), Add(1), SOON).wait(SOON).unwrap())
        }
        Err(error) => println!("{error}"),
    }
    std::process::exit(0);
}

fn program() -> PathBuf {
    std::env::current_exe().unwrap()
}

fn add(person: &Person) -> String {
    output_of(person.program(&program()).env(CLIENT, "tallies/tally"))
}

fn deploy(person: &Person) -> kit::CapturedOutput {
    capture(person.command().args(["deploy", "--yes"]).arg(program()))
}

fn start() -> kit::Cluster {
    let mesos = kit::Cluster::start();
    let factor = mesos.dir.path().join("factor");
    std::fs::write(&factor, "10").unwrap();
    mesos.member().ok(&[
        "secrets",
        "set",
        &format!("{TEAM}/factor"),
        &format!("--file={}", factor.display()),
    ]);
    mesos
}

pub(crate) fn an_actor_and_its_state_belong_to_the_team() {
    let mesos = start();
    let deployer = mesos.add_person("dana", TEAM, "member");
    let deployed = deploy(&deployer);
    assert_eq!(deployed.code, Some(0), "{deployed:?}");
    assert_eq!(add(&deployer), "10");

    mesos.admin().ok(&["admin", "accounts", "remove", "dana", "--yes"]);
    let member = mesos.member();
    assert_eq!(add(&member), "20");
    member.ok(&["restart", "tallies/tally", "--yes"]);
    assert_eq!(add(&member), "31");
    let key = mesos.dir.path().join("key");
    std::fs::write(&key, "another key").unwrap();
    member.ok(&[
        "secrets",
        "set",
        &format!("{TEAM}/actors-key"),
        "--roll",
        &format!("--file={}", key.display()),
    ]);
    assert_eq!(add(&member), "42");

    mesos.add_team("other");
    let outsider = mesos.add_person("otto", "other", "member");
    assert!(add(&outsider).contains("tallies/tally"));
    let state = format!("/{TEAM}/tallies/tally");
    assert!(!outsider.ok(&["actors", "state"]).contains(&state));
    assert!(member.ok(&["actors", "state"]).contains(&state));

    let remove_state = ["actors", "state", "remove", &state, "--yes"];
    assert_ne!(member.run(&remove_state).code, Some(0), "the actor still runs");
    member.ok(&["rm", "tallies", "--yes"]);
    eventually(SOON, "the state is removed", || member.run(&remove_state).code == Some(0));
    assert_eq!(deploy(&member).code, Some(0));
    assert_eq!(add(&member), "10");
}

pub(crate) fn the_state_of_the_first_release_is_found_or_the_deploy_is_refused() {
    let mesos = start();
    let run = real::connect_as_member(&mesos);
    let tally = run.spawn("tally", Tally(0), RESOURCES).unwrap();
    assert_eq!(run.node().ask(&tally, Add(7), SOON).wait(SOON), Ok(7));
    assert_eq!(run.shutdown().wait(SOON), Ok(Ok(())));
    // Only the claim has differed in that release.
    let claim = claim_entry(program().file_name().unwrap().to_str().unwrap());
    let set = [(claim, "8f1c0a52-7c53-4a0e-9d55-0d6f0c7f3a11".to_owned())].into();
    let body = serde_json::to_string(&Transaction { set, ..Transaction::default() }).unwrap();
    let member = mesos.member();
    assert_eq!(mesos.request(mesos.port, "POST", "/store", Some(&member.token), &body).0, 200);

    let refused = deploy(&mesos.add_person("dana", TEAM, "member"));
    assert!(refused.code != Some(0) && refused.stderr.contains("the account mia has state"), "{refused:?}");
    output_of(member.command().args(["deploy", "--yes", "--stack=staging"]).arg(program()));
    assert_eq!(deploy(&member).code, Some(0));
    assert_eq!(add(&member), "17");
}
