//! Launches tasks through a [`Scheduler`].

use std::io;

use mesos_api::resources::Resources;
use mesos_api::v1::scheduler::call;
use mesos_api::v1::scheduler::event::Type;
use mesos_api::v1::{CommandInfo, Filters, Offer, OfferId, Resource, TaskInfo, offer};

use crate::scheduler::{Scheduler, of};

/// Parses resources in `--resources` syntax.
pub fn resources(text: &str) -> Vec<Resource> {
    Resources::parse(text, "*").map(|resources| resources.to_messages()).unwrap_or_default()
}

/// Builds a task that runs a shell command.
pub fn task(offer: &Offer, id: String, command: &str, needs: &str) -> TaskInfo {
    TaskInfo {
        name: id.clone(),
        task_id: id.into(),
        agent_id: offer.agent_id.clone(),
        resources: resources(needs),
        command: Some(CommandInfo { value: Some(command.into()), ..CommandInfo::default() }),
        ..TaskInfo::default()
    }
}

/// Waits for the next offer. Whatever a launch leaves unused is offered again immediately.
fn next_offer(scheduler: &mut Scheduler) -> io::Result<Offer> {
    let offers = scheduler.wait(Type::Offers)?.offers;
    let offer = offers.and_then(|offers| offers.offers.into_iter().next());
    offer.ok_or_else(|| io::Error::other("the event OFFERS has no offer"))
}

/// Waits for an offer that contains `needs`. If the resources arrive split across offers, declines those
/// offers together so that they merge.
pub fn offer_of(scheduler: &mut Scheduler, needs: &str) -> io::Result<Offer> {
    let needs = Resources::parse(needs, "*").map_err(io::Error::other)?;
    let (mut parts, mut all) = (Vec::new(), Resources::default());
    loop {
        let offer = next_offer(scheduler)?;
        let resources = Resources::try_from(&offer.resources).unwrap_or_default().unallocated();
        if resources.contains(&needs) {
            if !parts.is_empty() {
                decline(scheduler, parts)?;
            }
            return Ok(offer);
        }
        parts.push(offer.id);
        all += &resources;
        if all.contains(&needs) {
            decline(scheduler, std::mem::take(&mut parts))?;
            all = Resources::default();
        }
    }
}

/// Declines offers without a filter, so that their resources are offered again immediately as one offer.
fn decline(scheduler: &mut Scheduler, offer_ids: Vec<OfferId>) -> io::Result<()> {
    let filters = Some(Filters { refuse_seconds: Some(0.0) });
    let decline = call::Decline { offer_ids, filters };
    scheduler.call(mesos_api::v1::scheduler::Call { decline: Some(decline), ..of(call::Type::Decline) })
}

/// Launches tasks on an offer.
pub fn accept(scheduler: &mut Scheduler, offer: Offer, task_infos: Vec<TaskInfo>) -> io::Result<()> {
    let launch = offer::Operation {
        r#type: Some(offer::operation::Type::Launch.into()),
        launch: Some(offer::operation::Launch { task_infos }),
        ..offer::Operation::default()
    };
    accept_operation(scheduler, offer, launch)
}

/// Accepts an offer with a single operation.
pub fn accept_operation(
    scheduler: &mut Scheduler,
    offer: Offer,
    operation: offer::Operation,
) -> io::Result<()> {
    let accept = call::Accept {
        offer_ids: vec![offer.id],
        operations: vec![operation],
        filters: Some(Filters { refuse_seconds: Some(0.0) }),
    };
    scheduler.call(mesos_api::v1::scheduler::Call { accept: Some(accept), ..of(call::Type::Accept) })
}
