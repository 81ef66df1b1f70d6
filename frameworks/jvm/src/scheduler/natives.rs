//! The native methods of `MesosSchedulerDriver`.

use jni::objects::{JByteArray, JObject};
use jni::{Env, EnvUnowned, sys};
use mesos_api::v1::offer::Operation;
use mesos_api::v1::scheduler::OfferConstraints;
use mesos_api::v1::{
    AgentId, ExecutorId, Filters, FrameworkInfo, OfferId, Request, TaskId, TaskInfo, TaskStatus,
};
use mesos_driver::SchedulerCalls;

use super::configuration::with_defaults;
use super::forward::Forward;
use super::{DRIVERS, Driver};
use crate::java::{Error, Result, Throw, natives, read, read_all, read_bytes, read_strings};
use crate::lifecycle::Status;
use crate::log;

/// Called at the end of the Java constructor.
#[unsafe(export_name = "Java_org_apache_mesos_MesosSchedulerDriver_initialize")]
extern "system" fn initialize<'l>(mut env: EnvUnowned<'l>, this: JObject<'l>) {
    env.with_env(|env| {
        log::start();
        let driver = Driver::new(env, &this)?;
        DRIVERS.attach(env, &this, driver)
    })
    .resolve::<Throw>()
}

/// The Java finalizer. Also runs if the constructor threw.
#[unsafe(export_name = "Java_org_apache_mesos_MesosSchedulerDriver_finalize")]
extern "system" fn finalize<'l>(mut env: EnvUnowned<'l>, this: JObject<'l>) {
    env.with_env(|env| DRIVERS.detach(env, &this).map(drop)).resolve::<Throw>()
}

/// Queues a call if the driver is running, and returns the driver's status either way.
fn call(
    env: &mut Env<'_>,
    this: &JObject<'_>,
    call: impl FnOnce(&mut SchedulerCalls<'_, Forward>) + Send + 'static,
) -> Result<Status> {
    Ok(DRIVERS.get(env, this)?.map_or(Status::NotStarted, |driver| super::call(&driver.core, call)))
}

fn update_framework(
    env: &mut Env<'_>,
    this: &JObject<'_>,
    framework: &JObject<'_>,
    suppressed_roles: &JObject<'_>,
    constraints: Option<OfferConstraints>,
) -> Result<Status> {
    // Apply the same user and hostname defaults as at registration.
    let framework: FrameworkInfo = with_defaults(read(env, framework)?);
    let suppressed_roles = read_strings(env, suppressed_roles)?;
    let Some(driver) = DRIVERS.get(env, this)? else { return Ok(Status::NotStarted) };
    let lifecycle = driver.core.lifecycle.clone();
    Ok(super::call(&driver.core, move |calls| {
        if let Err(error) = calls.update_framework(framework, suppressed_roles, constraints) {
            lifecycle.fail(error.to_string());
            calls.abort(Some(error.to_string()));
        }
    }))
}

natives! {
    "Java_org_apache_mesos_MesosSchedulerDriver_start" start(env, this) {
        match DRIVERS.get(env, &this)? {
            Some(driver) => driver.start(env, &this),
            None => Ok(Status::NotStarted),
        }
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_stop" stop(env, this, failover: sys::jboolean) {
        Ok(DRIVERS.get(env, &this)?.map_or(Status::NotStarted, |driver| driver.core.stop(failover)))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_abort" abort(env, this) {
        Ok(DRIVERS.get(env, &this)?.map_or(Status::NotStarted, |driver| driver.core.abort()))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_join" join(env, this) {
        Ok(DRIVERS.get(env, &this)?.map_or(Status::NotStarted, |driver| driver.core.lifecycle.join()))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_requestResources" request_resources(
        env, this, requests: JObject<'l>
    ) {
        let requests: Vec<Request> = read_all(env, &requests)?;
        call(env, &this, move |calls| calls.request_resources(requests))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_launchTasks__Lorg_apache_mesos_Protos_00024OfferID_2Ljava_util_Collection_2Lorg_apache_mesos_Protos_00024Filters_2"
    launch_tasks_on_one(env, this, offer: JObject<'l>, tasks: JObject<'l>, filters: JObject<'l>) {
        let (offer, tasks): (OfferId, Vec<TaskInfo>) = (read(env, &offer)?, read_all(env, &tasks)?);
        let filters: Filters = read(env, &filters)?;
        call(env, &this, move |calls| calls.launch(vec![offer], tasks, Some(filters)))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_launchTasks__Ljava_util_Collection_2Ljava_util_Collection_2Lorg_apache_mesos_Protos_00024Filters_2"
    launch_tasks(env, this, offers: JObject<'l>, tasks: JObject<'l>, filters: JObject<'l>) {
        let (offers, tasks): (Vec<OfferId>, Vec<TaskInfo>) = (read_all(env, &offers)?, read_all(env, &tasks)?);
        let filters: Filters = read(env, &filters)?;
        call(env, &this, move |calls| calls.launch(offers, tasks, Some(filters)))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_acceptOffers__Ljava_util_Collection_2Ljava_util_Collection_2Lorg_apache_mesos_Protos_00024Filters_2"
    accept_offers(env, this, offers: JObject<'l>, operations: JObject<'l>, filters: JObject<'l>) {
        let (offers, operations): (_, Vec<Operation>) = (read_all(env, &offers)?, read_all(env, &operations)?);
        let filters: Filters = read(env, &filters)?;
        if operations.iter().any(|operation| operation.id.is_some()) {
            let why = "an operation has an id, but a driver does not support operation feedback; omit the id";
            return Err(Error::Argument(why.to_owned()));
        }
        call(env, &this, move |calls| calls.accept(offers, operations, Some(filters)))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_killTask" kill_task(env, this, task: JObject<'l>) {
        let task: TaskId = read(env, &task)?;
        call(env, &this, move |calls| calls.kill(task, None, None))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_declineOffer" decline_offer(
        env, this, offer: JObject<'l>, filters: JObject<'l>
    ) {
        let (offer, filters): (OfferId, Filters) = (read(env, &offer)?, read(env, &filters)?);
        call(env, &this, move |calls| calls.decline(vec![offer], Some(filters)))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_reviveOffers__" revive_all_offers(env, this) {
        call(env, &this, move |calls| calls.revive(vec![]))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_reviveOffers__Ljava_util_Collection_2" revive_offers(
        env, this, roles: JObject<'l>
    ) {
        let roles = read_strings(env, &roles)?;
        // An empty list would mean all roles.
        call(env, &this, move |calls| if !roles.is_empty() { calls.revive(roles) })
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_suppressOffers__" suppress_all_offers(env, this) {
        call(env, &this, move |calls| calls.suppress(vec![]))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_suppressOffers__Ljava_util_Collection_2" suppress_offers(
        env, this, roles: JObject<'l>
    ) {
        let roles = read_strings(env, &roles)?;
        call(env, &this, move |calls| if !roles.is_empty() { calls.suppress(roles) })
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_acknowledgeStatusUpdate" acknowledge_status_update(
        env, this, status: JObject<'l>
    ) {
        let status: TaskStatus = read(env, &status)?;
        if DRIVERS.get(env, &this)?.is_some_and(|driver| driver.configuration.implicit_acknowledgements) {
            let why = "the driver acknowledges updates itself; pass implicitAcknowledgements = false to its constructor";
            return Err(Error::State(why));
        }
        call(env, &this, move |calls| calls.acknowledge(&status))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_sendFrameworkMessage" send_framework_message(
        env, this, executor: JObject<'l>, agent: JObject<'l>, data: JByteArray<'l>
    ) {
        let (executor, agent): (ExecutorId, AgentId) = (read(env, &executor)?, read(env, &agent)?);
        let data = read_bytes(env, &data)?;
        call(env, &this, move |calls| calls.send_framework_message(executor, agent, data))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_reconcileTasks" reconcile_tasks(env, this, tasks: JObject<'l>) {
        let tasks: Vec<TaskStatus> = read_all(env, &tasks)?;
        let tasks = tasks.into_iter().map(|task| (task.task_id, task.agent_id)).collect();
        call(env, &this, move |calls| calls.reconcile(tasks))
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_updateFramework" update_framework_info(
        env, this, framework: JObject<'l>, suppressed_roles: JObject<'l>
    ) {
        update_framework(env, &this, &framework, &suppressed_roles, None)
    }

    "Java_org_apache_mesos_MesosSchedulerDriver_updateFrameworkWithConstraints" update_framework_with_constraints(
        env, this, framework: JObject<'l>, suppressed_roles: JObject<'l>, constraints: JObject<'l>
    ) {
        let constraints = Some(read(env, &constraints)?);
        update_framework(env, &this, &framework, &suppressed_roles, constraints)
    }
}
