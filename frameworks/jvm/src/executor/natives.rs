//! The native methods of `MesosExecutorDriver`.

use jni::EnvUnowned;
use jni::objects::{JByteArray, JObject};
use mesos_api::v1::{TaskState, TaskStatus};

use super::{DRIVERS, Driver};
use crate::java::{Error, Throw, natives, read, read_bytes};
use crate::lifecycle::Status;
use crate::log;

/// Called at the end of the Java constructor.
#[unsafe(export_name = "Java_org_apache_mesos_MesosExecutorDriver_initialize")]
extern "system" fn initialize<'l>(mut env: EnvUnowned<'l>, this: JObject<'l>) {
    env.with_env(|env| {
        log::start();
        let driver = Driver::new(env)?;
        DRIVERS.attach(env, &this, driver)
    })
    .resolve::<Throw>()
}

/// The Java finalizer. Also runs if the constructor threw.
#[unsafe(export_name = "Java_org_apache_mesos_MesosExecutorDriver_finalize")]
extern "system" fn finalize<'l>(mut env: EnvUnowned<'l>, this: JObject<'l>) {
    env.with_env(|env| DRIVERS.detach(env, &this).map(drop)).resolve::<Throw>()
}

natives! {
    "Java_org_apache_mesos_MesosExecutorDriver_start" start(env, this) {
        match DRIVERS.get(env, &this)? {
            Some(driver) => driver.start(env, &this),
            None => Ok(Status::NotStarted),
        }
    }

    "Java_org_apache_mesos_MesosExecutorDriver_stop" stop(env, this) {
        Ok(DRIVERS.get(env, &this)?.map_or(Status::NotStarted, |driver| driver.core.stop(true)))
    }

    "Java_org_apache_mesos_MesosExecutorDriver_abort" abort(env, this) {
        Ok(DRIVERS.get(env, &this)?.map_or(Status::NotStarted, |driver| driver.core.abort()))
    }

    "Java_org_apache_mesos_MesosExecutorDriver_join" join(env, this) {
        Ok(DRIVERS.get(env, &this)?.map_or(Status::NotStarted, |driver| driver.core.lifecycle.join()))
    }

    "Java_org_apache_mesos_MesosExecutorDriver_sendStatusUpdate" send_status_update(
        env, this, status: JObject<'l>
    ) {
        let status: TaskStatus = read(env, &status)?;
        if status.state() == TaskState::TaskStaging {
            let why = format!("TASK_STAGING is the state of `{}` before it reaches the executor", status.task_id);
            return Err(Error::Argument(why));
        }
        let status = TaskStatus { timestamp: None, ..status };
        let Some(driver) = DRIVERS.get(env, &this)? else { return Ok(Status::NotStarted) };
        Ok(driver.call(move |calls| {
            // Fails only for TASK_STAGING.
            let _ = calls.send_status_update(status);
        }))
    }

    "Java_org_apache_mesos_MesosExecutorDriver_sendFrameworkMessage" send_framework_message(
        env, this, data: JByteArray<'l>
    ) {
        let data = read_bytes(env, &data)?;
        let Some(driver) = DRIVERS.get(env, &this)? else { return Ok(Status::NotStarted) };
        Ok(driver.call(move |calls| calls.send_framework_message(data)))
    }
}
