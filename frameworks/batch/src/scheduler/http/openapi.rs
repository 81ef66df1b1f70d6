//! The requests of the queue's API. `ping`, `names` and `attach` are only for the resolver and for Slurm's commands.

use std::collections::BTreeMap;

use mesos_api::openapi::Document;
use mesos_batch_api::{
    AccountedUsage, ClusterView, Control, Controlled, JobRef, Listing, Policy, PolicyChange, Progress, Query,
    Submission, Submitted, UserUsage, Watch,
};
use mesos_batch_shipping::protocol;

/// Adds the operations of the queue's API to a description.
pub fn describe(api: &mut Document) {
    api.add("jobs.submit", "POST /jobs/queue/submit", "Adds a job or a sweep.")
        .body::<Submission>()
        .returns::<Submitted>();
    api.add("jobs.list_jobs", "POST /jobs/queue/query", "Lists jobs with their tasks.")
        .body::<Query>()
        .returns::<Listing>();
    api.add("jobs.control", "POST /jobs/queue/control", "Cancels, holds, retries or changes jobs.")
        .body::<Control>()
        .returns::<Controlled>();
    api.add(
        "jobs.watch",
        "POST /jobs/queue/watch",
        "Waits a few seconds for a job to change, and returns its new results.",
    )
    .body::<Watch>()
    .returns::<Progress>();
    api.add(
        "jobs.await_start",
        "POST /jobs/queue/await",
        "Waits a few seconds for a job to start, and returns whether it runs.",
    )
    .body::<JobRef>()
    .returns::<bool>();
    api.add(
        "jobs.get_values",
        "POST /jobs/queue/values",
        "Returns the values of the first 100 of these tasks of a sweep, by index.",
    )
    .body::<JobRef>()
    .returns::<BTreeMap<String, BTreeMap<String, String>>>();
    api.add(
        "jobs.access_files",
        "POST /jobs/queue/files",
        "Reads or writes a job's shipped files. See /docs/shipping.md.",
    )
    .body::<protocol::Request>()
    .returns::<protocol::Reply>();
    api.add("jobs.get_queue", "GET /jobs/queue/cluster", "Returns the queue's nodes, partitions and limits.")
        .returns::<ClusterView>();
    api.add("jobs.change_policy", "POST /jobs/queue/policy", "Changes a partition or a limit, as an admin.")
        .body::<PolicyChange>()
        .returns::<Policy>();
    api.add("jobs.get_fair_share", "GET /jobs/queue/usage", "Returns the recent usage of each user.")
        .returns::<Vec<UserUsage>>();
    api.add(
        "jobs.get_accounting",
        "GET /jobs/queue/accounting",
        "Returns what each user's jobs have held in a range of days.",
    )
    .required::<u32>("from", "The first day, counted from 1970.")
    .required::<u32>("to", "The last day.")
    .returns::<Vec<AccountedUsage>>();
}
