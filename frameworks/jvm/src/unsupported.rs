//! Apache Mesos classes that this library does not implement. Their constructors throw an exception that
//! names an alternative.
//!
//! The JVM passes more arguments than most of these functions declare. That is safe because the caller cleans
//! up arguments in its calling conventions, and a return value of 0 also reads as `false` or null.

use jni::objects::JObject;
use jni::{EnvUnowned, sys};

use crate::java::{Error, Result, Throw};

const LOG: &str = "libmesos.so has no replicated log; keep the data in a database";
const STATE: &str = "libmesos.so stores the state of frameworks only in ZooKeeper: use ZooKeeperState";
const V1: &str = "libmesos.so has no v1 scheduler; use MesosSchedulerDriver, or the v1 HTTP API";

fn refuse(mut env: EnvUnowned<'_>, why: &'static str) -> sys::jlong {
    env.with_env(|_| -> Result<sys::jlong> { Err(Error::Unsupported(why)) }).resolve::<Throw>()
}

macro_rules! unsupported {
    ($why:ident: $($symbol:literal)*) => {$(
        const _: () = {
            #[unsafe(export_name = $symbol)]
            extern "system" fn unsupported<'l>(env: EnvUnowned<'l>, _: JObject<'l>) -> sys::jlong {
                refuse(env, $why)
            }
        };
    )*};
}

/// Defines no-op finalizers, which the JVM runs even if the constructor threw.
macro_rules! finalizers {
    ($($symbol:literal)*) => {$(
        const _: () = {
            #[unsafe(export_name = $symbol)]
            extern "system" fn finalize() {}
        };
    )*};
}

unsupported! { LOG:
    "Java_org_apache_mesos_Log_initialize__ILjava_lang_String_2Ljava_util_Set_2"
    "Java_org_apache_mesos_Log_initialize__ILjava_lang_String_2Ljava_lang_String_2JLjava_util_concurrent_TimeUnit_2Ljava_lang_String_2"
    "Java_org_apache_mesos_Log_initialize__ILjava_lang_String_2Ljava_lang_String_2JLjava_util_concurrent_TimeUnit_2Ljava_lang_String_2Ljava_lang_String_2_3B"
    "Java_org_apache_mesos_Log_00024Reader_initialize"
    "Java_org_apache_mesos_Log_00024Reader_read"
    "Java_org_apache_mesos_Log_00024Reader_beginning"
    "Java_org_apache_mesos_Log_00024Reader_ending"
    "Java_org_apache_mesos_Log_00024Reader_catchup"
    "Java_org_apache_mesos_Log_00024Writer_initialize"
    "Java_org_apache_mesos_Log_00024Writer_append"
    "Java_org_apache_mesos_Log_00024Writer_truncate"
}

unsupported! { STATE:
    "Java_org_apache_mesos_state_LevelDBState_initialize"
    "Java_org_apache_mesos_state_LogState_initialize"
}

unsupported! { V1:
    "Java_org_apache_mesos_v1_scheduler_V0Mesos_initialize"
    "Java_org_apache_mesos_v1_scheduler_V0Mesos_send"
    "Java_org_apache_mesos_v1_scheduler_V1Mesos_initialize"
    "Java_org_apache_mesos_v1_scheduler_V1Mesos_send"
    "Java_org_apache_mesos_v1_scheduler_V1Mesos_reconnect"
}

finalizers! {
    "Java_org_apache_mesos_Log_finalize"
    "Java_org_apache_mesos_Log_00024Reader_finalize"
    "Java_org_apache_mesos_Log_00024Writer_finalize"
    "Java_org_apache_mesos_state_LogState_finalize"
    "Java_org_apache_mesos_v1_scheduler_V0Mesos_finalize"
    "Java_org_apache_mesos_v1_scheduler_V1Mesos_finalize"
}
