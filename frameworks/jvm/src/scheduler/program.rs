//! The callback-thread side of a Java scheduler: invokes `org.apache.mesos.Scheduler`.

use std::sync::Arc;

use jni::objects::JValue;
use jni::{Env, jni_sig, jni_str};
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, MasterInfo, Offer, OfferId, TaskStatus};

use super::forward::Callback;
use super::{Core, call};
use crate::callbacks::{CallbackHandler, CallbackTarget};
use crate::java::{MessageClass, Result};

/// The Java classes of the protobuf messages passed to a scheduler.
pub(super) struct Classes {
    framework_id: MessageClass<FrameworkId>,
    master_info: MessageClass<MasterInfo>,
    offer: MessageClass<Offer>,
    offer_id: MessageClass<OfferId>,
    task_status: MessageClass<TaskStatus>,
    executor_id: MessageClass<ExecutorId>,
    agent_id: MessageClass<AgentId>,
}

impl Classes {
    pub(super) fn find(env: &mut Env<'_>) -> Result<Classes> {
        Ok(Classes {
            framework_id: MessageClass::find(env, "FrameworkID")?,
            master_info: MessageClass::find(env, "MasterInfo")?,
            offer: MessageClass::find(env, "Offer")?,
            offer_id: MessageClass::find(env, "OfferID")?,
            task_status: MessageClass::find(env, "TaskStatus")?,
            executor_id: MessageClass::find(env, "ExecutorID")?,
            agent_id: MessageClass::find(env, "SlaveID")?,
        })
    }
}

/// A Java object that implements `org.apache.mesos.Scheduler`.
pub(super) struct JavaScheduler {
    pub(super) scheduler: CallbackTarget,
    pub(super) classes: Arc<Classes>,
    /// Set for implicit acknowledgements: each status update is acknowledged after `statusUpdate` returns.
    pub(super) acknowledger: Option<Arc<Core>>,
}

impl CallbackHandler for JavaScheduler {
    type Callback = Callback;

    fn call(&self, env: &mut Env<'_>, callback: Callback) -> Result<()> {
        let classes = &self.classes;
        match callback {
            Callback::Registered(id, master) => {
                let id = classes.framework_id.write(env, &id)?;
                let master = classes.master_info.write(env, &master)?;
                let signature = jni_sig!(
                    "(Lorg/apache/mesos/SchedulerDriver;Lorg/apache/mesos/Protos$FrameworkID;Lorg/apache/mesos/Protos$MasterInfo;)V"
                );
                self.scheduler.call(env, jni_str!("registered"), signature, &[(&id).into(), (&master).into()])
            }
            Callback::Reregistered(master) => {
                let master = classes.master_info.write(env, &master)?;
                let signature =
                    jni_sig!("(Lorg/apache/mesos/SchedulerDriver;Lorg/apache/mesos/Protos$MasterInfo;)V");
                self.scheduler.call(env, jni_str!("reregistered"), signature, &[(&master).into()])
            }
            Callback::Disconnected => {
                let signature = jni_sig!("(Lorg/apache/mesos/SchedulerDriver;)V");
                self.scheduler.call(env, jni_str!("disconnected"), signature, &[])
            }
            Callback::ResourceOffers(offers) => {
                let offers = classes.offer.write_all(env, &offers)?;
                let signature = jni_sig!("(Lorg/apache/mesos/SchedulerDriver;Ljava/util/List;)V");
                self.scheduler.call(env, jni_str!("resourceOffers"), signature, &[(&offers).into()])
            }
            Callback::OfferRescinded(offer) => {
                let offer = classes.offer_id.write(env, &offer)?;
                let signature =
                    jni_sig!("(Lorg/apache/mesos/SchedulerDriver;Lorg/apache/mesos/Protos$OfferID;)V");
                self.scheduler.call(env, jni_str!("offerRescinded"), signature, &[(&offer).into()])
            }
            Callback::StatusUpdate(status) => {
                let update = classes.task_status.write(env, &status)?;
                let signature =
                    jni_sig!("(Lorg/apache/mesos/SchedulerDriver;Lorg/apache/mesos/Protos$TaskStatus;)V");
                self.scheduler.call(env, jni_str!("statusUpdate"), signature, &[(&update).into()])?;
                if let Some(driver) = &self.acknowledger {
                    call(driver, move |calls| calls.acknowledge(&status));
                }
                Ok(())
            }
            Callback::FrameworkMessage(executor, agent, data) => {
                let executor = classes.executor_id.write(env, &executor)?;
                let agent = classes.agent_id.write(env, &agent)?;
                let data = env.byte_array_from_slice(&data)?;
                let signature = jni_sig!(
                    "(Lorg/apache/mesos/SchedulerDriver;Lorg/apache/mesos/Protos$ExecutorID;Lorg/apache/mesos/Protos$SlaveID;[B)V"
                );
                let arguments = [(&executor).into(), (&agent).into(), (&data).into()];
                self.scheduler.call(env, jni_str!("frameworkMessage"), signature, &arguments)
            }
            Callback::SlaveLost(agent) => {
                let agent = classes.agent_id.write(env, &agent)?;
                let signature =
                    jni_sig!("(Lorg/apache/mesos/SchedulerDriver;Lorg/apache/mesos/Protos$SlaveID;)V");
                self.scheduler.call(env, jni_str!("slaveLost"), signature, &[(&agent).into()])
            }
            Callback::ExecutorLost(executor, agent, status) => {
                let executor = classes.executor_id.write(env, &executor)?;
                let agent = classes.agent_id.write(env, &agent)?;
                let signature = jni_sig!(
                    "(Lorg/apache/mesos/SchedulerDriver;Lorg/apache/mesos/Protos$ExecutorID;Lorg/apache/mesos/Protos$SlaveID;I)V"
                );
                let arguments = [(&executor).into(), (&agent).into(), JValue::Int(status)];
                self.scheduler.call(env, jni_str!("executorLost"), signature, &arguments)
            }
        }
    }

    fn error(&self, env: &mut Env<'_>, reason: &str) -> Result<()> {
        let reason = env.new_string(reason)?;
        let signature = jni_sig!("(Lorg/apache/mesos/SchedulerDriver;Ljava/lang/String;)V");
        self.scheduler.call(env, jni_str!("error"), signature, &[(&reason).into()])
    }
}
