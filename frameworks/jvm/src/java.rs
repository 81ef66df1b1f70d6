//! Converts values between Java and Rust, and errors to exceptions.

use std::any::Any;
use std::marker::PhantomData;

use jni::errors::ErrorPolicy;
use jni::objects::{JByteArray, JClass, JCollection, JObject, JString, JValue};
use jni::refs::Global;
use jni::signature::RuntimeMethodSignature;
use jni::strings::{JNIStr, JNIString};
use jni::{Env, jni_sig, jni_str};
use prost::Message;

use crate::lifecycle::Status;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// A JNI global reference, which keeps its object alive.
pub(crate) type Object = Global<JObject<'static>>;

/// JNI local reference capacity for one callback or one list element.
const REFERENCES: usize = 16;

/// An error in a native method, thrown to the Java caller as an exception.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A JNI error, often a pending exception.
    #[error(transparent)]
    Java(#[from] jni::errors::Error),
    #[error("a null argument, or null in a collection")]
    Null,
    #[error("cannot decode a protobuf message from Java")]
    Message(#[from] prost::DecodeError),
    #[error("{0}")]
    Argument(String),
    #[error("{0}")]
    State(&'static str),
    #[error("{0}")]
    Unsupported(&'static str),
    /// This and the next two variants are thrown by futures: the request failed, was cancelled, or timed out.
    #[error("{0}")]
    Execution(String),
    #[error("the request was cancelled")]
    Cancelled,
    #[error("timed out waiting for the result")]
    Timeout,
}

impl Error {
    fn exception(&self) -> &'static JNIStr {
        match self {
            Error::Java(_) | Error::Message(_) => jni_str!("java/lang/RuntimeException"),
            Error::Null => jni_str!("java/lang/NullPointerException"),
            Error::Argument(_) => jni_str!("java/lang/IllegalArgumentException"),
            Error::State(_) => jni_str!("java/lang/IllegalStateException"),
            Error::Unsupported(_) => jni_str!("java/lang/UnsupportedOperationException"),
            Error::Execution(_) => jni_str!("java/util/concurrent/ExecutionException"),
            Error::Cancelled => jni_str!("java/util/concurrent/CancellationException"),
            Error::Timeout => jni_str!("java/util/concurrent/TimeoutException"),
        }
    }
}

/// Throws errors and panics of native methods as exceptions.
pub(crate) struct Throw;

impl<T: Default> ErrorPolicy<T, Error> for Throw {
    type Captures<'unowned_env_local: 'native_method, 'native_method> = ();

    fn on_error<'unowned_env_local: 'native_method, 'native_method>(
        env: &mut Env<'unowned_env_local>,
        _: &mut (),
        error: Error,
    ) -> jni::errors::Result<T> {
        if !env.exception_check() {
            let class = env.find_class(error.exception())?;
            // Always returns an error, which stands for the exception that is now pending.
            let _ = env.throw_new(&class, JNIString::new(error.to_string()));
        }
        Ok(T::default())
    }

    fn on_panic<'unowned_env_local: 'native_method, 'native_method>(
        env: &mut Env<'unowned_env_local>,
        captures: &mut (),
        _: Box<dyn Any + Send>,
    ) -> jni::errors::Result<T> {
        let panicked = Error::State("a bug in libmesos.so; see stderr");
        <Throw as ErrorPolicy<T, Error>>::on_error(env, captures, panicked)
    }
}

/// Defines JNI methods that return a `Protos.Status`. Each is exported under its JNI symbol and throws errors
/// as exceptions.
macro_rules! natives {
    ($($symbol:literal $name:ident($env:ident, $this:ident $(, $argument:ident: $type:ty)*) $body:block)*) => {$(
        #[unsafe(export_name = $symbol)]
        extern "system" fn $name<'l>(
            mut env: jni::EnvUnowned<'l>,
            $this: jni::objects::JObject<'l>
            $(, $argument: $type)*
        ) -> jni::objects::JObject<'l> {
            env.with_env(|env| $crate::java::answer(env, |$env| $body)).resolve::<$crate::java::Throw>()
        }
    )*};
}
pub(crate) use natives;

/// Runs `method` and converts its result to the `Protos.Status` constant.
pub(crate) fn answer<'l>(
    env: &mut Env<'l>,
    method: impl FnOnce(&mut Env<'l>) -> Result<Status>,
) -> Result<JObject<'l>> {
    let status = JValue::Int(method(env)? as i32);
    let class = env.find_class(jni_str!("org/apache/mesos/Protos$Status"))?;
    let signature = jni_sig!("(I)Lorg/apache/mesos/Protos$Status;");
    Ok(env.call_static_method(&class, jni_str!("valueOf"), signature, &[status])?.into_object()?)
}

/// Reads a protobuf message.
pub(crate) fn read<M: Message + Default>(env: &mut Env<'_>, message: &JObject<'_>) -> Result<M> {
    if message.is_null() {
        return Err(Error::Null);
    }
    let bytes = env.call_method(message, jni_str!("toByteArray"), jni_sig!("()[B"), &[])?.into_object()?;
    let bytes = env.cast_local::<JByteArray>(bytes)?;
    Ok(M::decode(&*read_bytes(env, &bytes)?)?)
}

/// Reads a message that may be null.
pub(crate) fn read_optional<M: Message + Default>(
    env: &mut Env<'_>,
    message: &JObject<'_>,
) -> Result<Option<M>> {
    if message.is_null() { Ok(None) } else { read(env, message).map(Some) }
}

/// Reads all messages of a `java.util.Collection`.
pub(crate) fn read_all<M: Message + Default>(env: &mut Env<'_>, messages: &JObject<'_>) -> Result<Vec<M>> {
    for_each(env, messages, |env, message| read(env, &message))
}

/// Reads a `java.util.Collection` of strings.
pub(crate) fn read_strings(env: &mut Env<'_>, strings: &JObject<'_>) -> Result<Vec<String>> {
    for_each(env, strings, read_string)
}

pub(crate) fn read_string(env: &mut Env<'_>, string: JObject<'_>) -> Result<String> {
    if string.is_null() {
        return Err(Error::Null);
    }
    Ok(env.cast_local::<JString>(string)?.try_to_string(env)?)
}

pub(crate) fn read_bytes(env: &mut Env<'_>, bytes: &JByteArray<'_>) -> Result<Vec<u8>> {
    if bytes.is_null() {
        return Err(Error::Null);
    }
    Ok(env.convert_byte_array(bytes)?)
}

fn for_each<T>(
    env: &mut Env<'_>,
    collection: &JObject<'_>,
    mut read: impl FnMut(&mut Env<'_>, JObject<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    if collection.is_null() {
        return Err(Error::Null);
    }
    let iterator = env.as_cast::<JCollection>(collection)?.iterator(env)?;
    let mut all = Vec::new();
    while iterator.has_next(env)? {
        let next = env.with_local_frame(REFERENCES, |env| {
            let next = env.call_method(&iterator, jni_str!("next"), jni_sig!("()Ljava/lang/Object;"), &[])?;
            read(env, next.into_object()?)
        })?;
        all.push(next);
    }
    Ok(all)
}

/// The Java class of a protobuf message, nested in `org.apache.mesos.Protos`.
///
/// Must be looked up during a native method call. On other threads, `FindClass` uses only the system class
/// loader, which misses the classes of a plugin or a Spark application.
pub(crate) struct MessageClass<M> {
    class: Global<JClass<'static>>,
    /// The signature of the class's `parseFrom` method.
    parse: RuntimeMethodSignature,
    message: PhantomData<fn(&M)>,
}

impl<M: Message> MessageClass<M> {
    pub(crate) fn find(env: &mut Env<'_>, name: &str) -> Result<MessageClass<M>> {
        let name = format!("org/apache/mesos/Protos${name}");
        let class = env.find_class(JNIString::new(&name))?;
        let parse = RuntimeMethodSignature::from_str(format!("([B)L{name};"))?;
        Ok(MessageClass { class: env.new_global_ref(class)?, parse, message: PhantomData })
    }

    /// Converts a message to a Java object.
    pub(crate) fn write<'l>(&self, env: &mut Env<'l>, message: &M) -> Result<JObject<'l>> {
        let bytes = env.byte_array_from_slice(&message.encode_to_vec())?;
        let signature = self.parse.method_signature();
        let object =
            env.call_static_method(&self.class, jni_str!("parseFrom"), signature, &[JValue::Object(&bytes)])?;
        env.delete_local_ref(bytes);
        Ok(object.into_object()?)
    }

    /// Converts messages to a `java.util.List`.
    pub(crate) fn write_all<'l>(&self, env: &mut Env<'l>, messages: &[M]) -> Result<JObject<'l>> {
        let class = env.find_class(jni_str!("java/util/ArrayList"))?;
        let list = env.new_object(&class, jni_sig!("()V"), &[])?;
        for message in messages {
            env.with_local_frame(REFERENCES, |env| {
                let message = self.write(env, message)?;
                env.call_method(
                    &list,
                    jni_str!("add"),
                    jni_sig!("(Ljava/lang/Object;)Z"),
                    &[(&message).into()],
                )?;
                Ok::<_, Error>(())
            })?;
        }
        Ok(list)
    }
}
