//! `libmesos.so`: lets programs on a JVM use this project's drivers through the classes of Apache Mesos, unmodified.
//!
//! Java loads this library instead of Apache's, and calls the functions named `Java_org_apache_mesos_…`:
//!
//! - [`scheduler`]: `MesosSchedulerDriver`, around the scheduler driver of `frameworks`.
//! - [`executor`]: `MesosExecutorDriver`, likewise.
//! - [`state`]: `ZooKeeperState`, around that of `frameworks`.
//! - [`unsupported`]: the other classes, which throw an exception.
//!
//! A driver is an actor, whose handlers must not block; methods of a Java program may. So the actor only queues what happens
//! ([`lifecycle`]), and a thread of the driver calls the program ([`callbacks`]).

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

/// The version of Apache Mesos whose interface this is. Marathon needs at least 1.5.0.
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

/// `MesosNativeLibrary.load` does nothing then, even if the program has loaded the library itself.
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

/// An error with its causes, on one line.
fn causes(error: &dyn std::error::Error) -> String {
    std::iter::successors(error.source(), |error| error.source())
        .fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
