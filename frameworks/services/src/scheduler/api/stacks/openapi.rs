//! The requests of the stacks API.

use std::collections::BTreeMap;

use mesos_api::openapi::Document;

use crate::responses::{ServiceDetail, ServiceRow};
use crate::stacks::{Apply, Plan, StackSpecs, StackStatus, VolumeState};

/// Adds the operations of the stacks API to a description.
pub fn describe(api: &mut Document) {
    const SERVICE: &str = "A service's ID, such as `/shop/web`.";
    const STACK: &str = "The ID of a stack, or of one of its services.";
    const LATEST: &str = "The default is the latest.";
    api.add("stacks.apply", "POST /services/v1/apply", "Applies a change, or returns its plan.")
        .body::<Apply>()
        .returns::<Plan>();
    api.add(
        "stacks.get_stack",
        "GET /services/v1/stacks/{id}",
        "Returns a stack's services and history, and how a revision has ended.",
    )
    .id(STACK)
    .query::<u64>("revision", LATEST)
    .returns::<StackStatus>();
    api.add(
        "stacks.get_specs",
        "GET /services/v1/specs/{id}",
        "Returns the specs and the source file of a revision.",
    )
    .id(STACK)
    .query::<u64>("revision", LATEST)
    .returns::<StackSpecs>();
    api.add("stacks.list_services", "GET /services/v1/services", "Lists the services of all stacks.")
        .lists::<ServiceRow>();
    api.add("stacks.get_service", "GET /services/v1/services/{id}", "Returns a service with its instances.")
        .id(SERVICE)
        .returns::<ServiceDetail>();
    api.add(
        "stacks.promote",
        "POST /services/v1/promote/{id}",
        "Lets a service's upgrade continue past its canaries.",
    )
    .id(SERVICE)
    .query::<u64>("revision", "Fails with 409 unless the service has the same version as in this revision.")
    .query::<bool>("force", "Does not wait for the canaries to be stable.")
    .responds(202, "It continues.");
    api.add("stacks.run_now", "POST /services/v1/run/{id}", "Starts a run of a scheduled service.")
        .id(SERVICE)
        .responds(202, "It is starting.");
    api.add(
        "stacks.kill_instance",
        "POST /services/v1/kill/{id}",
        "Kills an instance, which is then replaced.",
    )
    .id("The ID of the instance's task.")
    .responds(202, "It is being killed.");
    api.add(
        "stacks.list_volumes",
        "GET /services/v1/volumes",
        "Returns the state of each named volume, by its ID.",
    )
    .returns::<BTreeMap<String, VolumeState>>();
    api.add(
        "stacks.attach_volume",
        "POST /services/v1/volumes",
        "Attaches a detached volume, or completes an import or a move.",
    )
    .query::<String>("attach", "The ID of the volume to attach.")
    .query::<String>("moved", "The stack and the name of the volume that was copied.")
    .query::<String>("task", "The ID of the task that has the copy.")
    .responds(204, "Its services now mount it.");
    api.add("stacks.destroy_volume", "DELETE /services/v1/volumes", "Destroys a named volume and its data.")
        .required::<String>("id", "The volume's ID.")
        .query::<String>("role", "Only if it has this role.")
        .query::<String>("host", "Only if it is on this machine.")
        .query::<bool>("dry_run", "Only checks that it could be destroyed.")
        .responds(202, "It is being destroyed.")
        .responds(204, "It does not exist.");
}
