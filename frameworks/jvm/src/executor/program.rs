//! The callback-thread side of a Java executor: invokes `org.apache.mesos.Executor`.

use std::sync::Arc;

use jni::{Env, jni_sig, jni_str};
use mesos_api::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, TaskId, TaskInfo};

use super::forward::Callback;
use crate::callbacks::{CallbackHandler, CallbackTarget};
use crate::java::{MessageClass, Result};

/// The Java classes of the protobuf messages passed to an executor.
pub(super) struct Classes {
    executor_info: MessageClass<ExecutorInfo>,
    framework_info: MessageClass<FrameworkInfo>,
    agent_info: MessageClass<AgentInfo>,
    task_info: MessageClass<TaskInfo>,
    task_id: MessageClass<TaskId>,
}

impl Classes {
    pub(super) fn find(env: &mut Env<'_>) -> Result<Classes> {
        Ok(Classes {
            executor_info: MessageClass::find(env, "ExecutorInfo")?,
            framework_info: MessageClass::find(env, "FrameworkInfo")?,
            agent_info: MessageClass::find(env, "SlaveInfo")?,
            task_info: MessageClass::find(env, "TaskInfo")?,
            task_id: MessageClass::find(env, "TaskID")?,
        })
    }
}

/// A Java object that implements `org.apache.mesos.Executor`.
pub(super) struct JavaExecutor {
    pub(super) executor: CallbackTarget,
    pub(super) classes: Arc<Classes>,
}

impl CallbackHandler for JavaExecutor {
    type Callback = Callback;

    fn call(&self, env: &mut Env<'_>, callback: Callback) -> Result<()> {
        let classes = &self.classes;
        match callback {
            Callback::Registered(all) => {
                let (executor, framework, agent) = &*all;
                let executor = classes.executor_info.write(env, executor)?;
                let framework = classes.framework_info.write(env, framework)?;
                let agent = classes.agent_info.write(env, agent)?;
                let signature = jni_sig!(
                    "(Lorg/apache/mesos/ExecutorDriver;Lorg/apache/mesos/Protos$ExecutorInfo;Lorg/apache/mesos/Protos$FrameworkInfo;Lorg/apache/mesos/Protos$SlaveInfo;)V"
                );
                let arguments = [(&executor).into(), (&framework).into(), (&agent).into()];
                self.executor.call(env, jni_str!("registered"), signature, &arguments)
            }
            Callback::Reregistered(agent) => {
                let agent = classes.agent_info.write(env, &agent)?;
                let signature =
                    jni_sig!("(Lorg/apache/mesos/ExecutorDriver;Lorg/apache/mesos/Protos$SlaveInfo;)V");
                self.executor.call(env, jni_str!("reregistered"), signature, &[(&agent).into()])
            }
            Callback::LaunchTask(task) => {
                let task = classes.task_info.write(env, &task)?;
                let signature =
                    jni_sig!("(Lorg/apache/mesos/ExecutorDriver;Lorg/apache/mesos/Protos$TaskInfo;)V");
                self.executor.call(env, jni_str!("launchTask"), signature, &[(&task).into()])
            }
            Callback::KillTask(task) => {
                let task = classes.task_id.write(env, &task)?;
                let signature =
                    jni_sig!("(Lorg/apache/mesos/ExecutorDriver;Lorg/apache/mesos/Protos$TaskID;)V");
                self.executor.call(env, jni_str!("killTask"), signature, &[(&task).into()])
            }
            Callback::FrameworkMessage(data) => {
                let data = env.byte_array_from_slice(&data)?;
                let signature = jni_sig!("(Lorg/apache/mesos/ExecutorDriver;[B)V");
                self.executor.call(env, jni_str!("frameworkMessage"), signature, &[(&data).into()])
            }
            Callback::Shutdown => {
                let signature = jni_sig!("(Lorg/apache/mesos/ExecutorDriver;)V");
                self.executor.call(env, jni_str!("shutdown"), signature, &[])
            }
        }
    }

    fn error(&self, env: &mut Env<'_>, reason: &str) -> Result<()> {
        let reason = env.new_string(reason)?;
        let signature = jni_sig!("(Lorg/apache/mesos/ExecutorDriver;Ljava/lang/String;)V");
        self.executor.call(env, jni_str!("error"), signature, &[(&reason).into()])
    }
}
