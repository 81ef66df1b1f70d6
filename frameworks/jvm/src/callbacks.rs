//! The thread on which a driver calls its program.

use std::sync::Arc;
use std::{io, thread};

use jni::objects::{JObject, JThread, JValue};
use jni::signature::{FieldSignature, MethodSignature};
use jni::strings::JNIStr;
use jni::vm::AttachConfig;
use jni::{Env, errors};

use crate::driver::{Actor, Driver};
use crate::java::{Error, Object, Result};
use crate::lifecycle::Next;

/// Code of the program runs on this stack. That of Java's own threads is not larger.
const STACK: usize = 8 << 20;
/// Local references that one callback may need.
const REFERENCES: usize = 16;

/// The program behind a driver, in Java.
pub(crate) trait Program: Send + 'static {
    type Callback: Send + 'static;

    fn call(&self, env: &mut Env<'_>, callback: Self::Callback) -> Result<()>;

    /// The program learns why its driver has failed.
    fn error(&self, env: &mut Env<'_>, reason: &str) -> Result<()>;
}

/// The scheduler or executor of a driver in Java. Each of its methods gets the driver as its first argument.
pub(crate) struct Receiver {
    receiver: Object,
    /// The driver's Java object, which lives at least as long as the driver runs.
    driver: Object,
}

impl Receiver {
    /// Reads it from a field of the driver.
    pub(crate) fn of(
        env: &mut Env<'_>,
        driver: &JObject<'_>,
        field: &'static JNIStr,
        signature: FieldSignature<'_>,
    ) -> Result<Receiver> {
        let receiver = env.get_field(driver, field, signature)?.into_object()?;
        Ok(Receiver { receiver: env.new_global_ref(receiver)?, driver: env.new_global_ref(driver)? })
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

/// Calls `program` on a new thread until its driver ends. `name` is that of the thread in Java.
///
/// The thread is attached to the JVM only while it calls: a waiting thread would keep the JVM from ending, and one in a callback has
/// to, because the callback may end the driver and go on.
pub(crate) fn start<A: Actor, P: Program>(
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
                // Dropped here at the end, while the thread is attached.
                Ok::<_, errors::Error>(call_all(env, &driver, &program).then_some((program, loader)))
            });
            match attached {
                Ok(rest) => held = rest,
                Err(error) => tracing::debug!(%error, "the JVM has ended"),
            }
        }
    };
    thread::Builder::new().name("callbacks".to_owned()).stack_size(STACK).spawn(run)?;
    Ok(())
}

/// Calls the program until nothing waits. False if the driver has ended.
fn call_all<A: Actor, P: Program>(env: &mut Env<'_>, driver: &Driver<A, P::Callback>, program: &P) -> bool {
    loop {
        match driver.lifecycle.next() {
            Next::Call(callback) => {
                if !returns(env, |env| program.call(env, callback)) {
                    driver.abort();
                }
            }
            Next::Error(reason) => {
                returns(env, |env| program.error(env, &reason));
                driver.lifecycle.told();
            }
            Next::Idle => return true,
            Next::End => return false,
        }
    }
}

/// Calls the program. False if it throws an exception, which is printed.
pub(crate) fn returns(env: &mut Env<'_>, call: impl FnOnce(&mut Env<'_>) -> Result<()>) -> bool {
    let outcome = env.with_local_frame(REFERENCES, call);
    if env.exception_check() {
        env.exception_describe();
        env.exception_clear();
    } else if let Err(error) = &outcome {
        tracing::error!(%error, "cannot call the program");
    }
    outcome.is_ok()
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        tracing::error!(%error, "cannot start a thread");
        Error::State("cannot start a thread; stderr has more")
    }
}
