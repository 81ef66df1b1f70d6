//! The callback thread, on which a driver invokes the Java scheduler or executor.

use std::sync::Arc;
use std::{io, thread};

use jni::objects::{JObject, JThread, JValue};
use jni::signature::{FieldSignature, MethodSignature};
use jni::strings::JNIStr;
use jni::vm::AttachConfig;
use jni::{Env, errors};

use crate::driver::{Actor, Driver};
use crate::java::{Error, Object, Result};
use crate::lifecycle::NextAction;

/// Stack size of the callback thread, in bytes. Java code runs on it, so it is at least as large as the stack
/// of a Java thread.
const STACK_BYTES: usize = 8 << 20;
/// JNI local reference capacity for one callback.
const REFERENCES: usize = 16;

/// The Java scheduler or executor that receives a driver's callbacks.
pub(crate) trait CallbackHandler: Send + 'static {
    type Callback: Send + 'static;

    fn call(&self, env: &mut Env<'_>, callback: Self::Callback) -> Result<()>;

    /// Invokes the `error` callback with the reason why the driver failed.
    fn error(&self, env: &mut Env<'_>, reason: &str) -> Result<()>;
}

/// The Java `Scheduler` or `Executor` object. Each of its methods takes the driver as its first argument.
pub(crate) struct CallbackTarget {
    receiver: Object,
    /// The driver's Java object, which lives at least as long as the driver runs.
    driver: Object,
}

impl CallbackTarget {
    /// Reads the callback target from `field` of the Java driver object.
    pub(crate) fn of(
        env: &mut Env<'_>,
        driver: &JObject<'_>,
        field: &'static JNIStr,
        signature: FieldSignature<'_>,
    ) -> Result<CallbackTarget> {
        let receiver = env.get_field(driver, field, signature)?.into_object()?;
        Ok(CallbackTarget { receiver: env.new_global_ref(receiver)?, driver: env.new_global_ref(driver)? })
    }

    pub(crate) fn call(
        &self,
        env: &mut Env<'_>,
        method: &'static JNIStr,
        signature: MethodSignature<'_, '_>,
        arguments: &[JValue<'_>],
    ) -> Result<()> {
        let arguments = [&[JValue::Object(&self.driver)], arguments].concat();
        Ok(env.call_method(&self.receiver, method, signature, &arguments)?.into_void()?)
    }
}

/// Spawns the thread that invokes `program` until the driver terminates. `name` is the Java thread name.
///
/// The thread is attached to the JVM only during callbacks. An idle attached thread would block JVM shutdown.
/// During a callback it must block shutdown, because the callback may stop the driver and keep running.
pub(crate) fn start<A: Actor, P: CallbackHandler>(
    env: &mut Env<'_>,
    name: &'static JNIStr,
    driver: Arc<Driver<A, P::Callback>>,
    program: P,
) -> Result<()> {
    let vm = env.get_java_vm()?;
    let loader = JThread::current_thread(env)?.get_context_class_loader(env)?;
    let loader = env.new_global_ref(loader)?;
    let run = move || {
        let mut held = Some((program, loader));
        while let Some((program, loader)) = held.take() {
            driver.lifecycle.wait();
            let config = || AttachConfig::new().scoped(true).thread_name(name);
            let attached = vm.attach_current_thread_with_config(config, Some(REFERENCES), |env| {
                JThread::current_thread(env)?.set_context_class_loader(env, &loader)?;
                // On termination, the global references are dropped here, while the thread is still attached.
                Ok::<_, errors::Error>(drain_callbacks(env, &driver, &program).then_some((program, loader)))
            });
            match attached {
                Ok(rest) => held = rest,
                Err(error) => tracing::debug!(%error, "the JVM has shut down"),
            }
        }
    };
    thread::Builder::new().name("callbacks".to_owned()).stack_size(STACK_BYTES).spawn(run)?;
    Ok(())
}

/// Drains the callback queue. Returns false if the driver has terminated.
fn drain_callbacks<A: Actor, P: CallbackHandler>(
    env: &mut Env<'_>,
    driver: &Driver<A, P::Callback>,
    program: &P,
) -> bool {
    loop {
        match driver.lifecycle.next() {
            NextAction::Call(callback) => {
                if !try_invoke(env, |env| program.call(env, callback)) {
                    driver.abort();
                }
            }
            NextAction::Error(reason) => {
                try_invoke(env, |env| program.error(env, &reason));
                driver.lifecycle.error_delivered();
            }
            NextAction::Idle => return true,
            NextAction::End => return false,
        }
    }
}

/// Invokes Java code. Returns false if it fails; a thrown exception is printed and cleared.
pub(crate) fn try_invoke(env: &mut Env<'_>, call: impl FnOnce(&mut Env<'_>) -> Result<()>) -> bool {
    let outcome = env.with_local_frame(REFERENCES, call);
    if env.exception_check() {
        env.exception_describe();
        env.exception_clear();
    } else if let Err(error) = &outcome {
        tracing::error!(%error, "cannot invoke the Java callback");
    }
    outcome.is_ok()
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        tracing::error!(%error, "cannot start a thread");
        Error::State("cannot start a thread; see stderr")
    }
}
