//! `libmesos.so`: lets JVM programs use this project's drivers through the unmodified Apache Mesos Java
//! classes.
//!
//! Java loads this library in place of Apache's and calls its `Java_org_apache_mesos_…` JNI functions:
//!
//! - [`scheduler`]: `MesosSchedulerDriver`, which wraps the scheduler driver of `mesos_driver`.
//! - [`executor`]: `MesosExecutorDriver`, which wraps the executor driver.
//! - [`state`]: `ZooKeeperState`, which wraps the type of the same name in `mesos_driver`.
//! - [`unsupported`]: the remaining classes, which throw an exception.
//!
//! A driver is an actor, whose handlers must not block, but Java callbacks may. The actor therefore only
//! queues events ([`lifecycle`]), and a dedicated thread per driver invokes the Java code ([`callbacks`]).

mod callbacks;
mod driver;
mod executor;
mod handles;
mod java;
mod lifecycle;
mod log;
mod node;
mod scheduler;
mod state;
mod unsupported;

use std::ffi::c_void;

use jni::objects::{JClass, JObject, JValue};
use jni::vm::JavaVM;
use jni::{Env, EnvUnowned, JNIVersion, jni_sig, jni_str, sys};

/// The Apache Mesos version whose interface this library implements. Marathon requires at least 1.5.0.
const VERSION: [i64; 3] = [1, 11, 0];

/// The JVM calls this when it has loaded the library.
#[unsafe(no_mangle)]
extern "system" fn JNI_OnLoad(vm: *mut sys::JavaVM, _: *mut c_void) -> sys::jint {
    // SAFETY: the pointer comes from the JVM.
    let vm = unsafe { JavaVM::from_raw(vm) };
    if let Err(error) = vm.attach_current_thread(mark_as_loaded) {
        // An application may load the library without Mesos's classes.
        tracing::debug!(%error, "cannot mark the library as loaded");
    }
    JNIVersion::V1_6.into()
}

/// Makes `MesosNativeLibrary.load` a no-op, even if the application loaded the library by other means.
fn mark_as_loaded(env: &mut Env<'_>) -> jni::errors::Result<()> {
    let class = env.find_class(jni_str!("org/apache/mesos/MesosNativeLibrary"))?;
    env.set_static_field(&class, jni_str!("loaded"), jni_sig!("Z"), JValue::Bool(true))
}

#[unsafe(export_name = "Java_org_apache_mesos_MesosNativeLibrary__1version")]
extern "system" fn version<'l>(mut env: EnvUnowned<'l>, _: JClass<'l>) -> JObject<'l> {
    env.with_env(|env| {
        let class = env.find_class(jni_str!("org/apache/mesos/MesosNativeLibrary$Version"))?;
        let version = VERSION.map(JValue::Long);
        Ok::<_, java::Error>(env.new_object(&class, jni_sig!("(JJJ)V"), &version)?)
    })
    .resolve::<java::Throw>()
}
