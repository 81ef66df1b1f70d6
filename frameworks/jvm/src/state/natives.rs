//! The native methods of `ZooKeeperState`, of `AbstractState` with its futures, and of `Variable`.

use std::sync::Arc;
use std::time::Duration;

use jni::objects::{JByteArray, JObject, JValue};
use jni::{Env, EnvUnowned, jni_sig, jni_str, sys};
use mesos_driver::state::{Variable, ZooKeeperState};

use super::pending::{PendingRequest, StateResponse};
use super::{FUTURES, STATES, State, VARIABLES};
use crate::java::{Error, Result, Throw, read_bytes, read_string};

const FAILED: Error = Error::State("the constructor of this object has failed");

/// `unit` is a `java.util.concurrent.TimeUnit`.
fn duration(env: &mut Env<'_>, amount: i64, unit: &JObject<'_>) -> Result<Duration> {
    if unit.is_null() {
        return Err(Error::Null);
    }
    let millis = env.call_method(unit, jni_str!("toMillis"), jni_sig!("(J)J"), &[JValue::Long(amount)])?;
    Ok(Duration::from_millis(u64::try_from(millis.into_long()?).unwrap_or(0)))
}

/// Converts the result of a future to a Java object.
fn write<'l>(env: &mut Env<'l>, answer: StateResponse) -> Result<JObject<'l>> {
    match answer {
        StateResponse::Variable(None) => Ok(JObject::null()),
        StateResponse::Variable(Some(variable)) => write_variable(env, variable),
        StateResponse::Expunged(is_gone) => {
            let class = env.find_class(jni_str!("java/lang/Boolean"))?;
            let signature = jni_sig!("(Z)Ljava/lang/Boolean;");
            let value =
                env.call_static_method(&class, jni_str!("valueOf"), signature, &[JValue::Bool(is_gone)])?;
            Ok(value.into_object()?)
        }
        StateResponse::Names(names) => {
            let class = env.find_class(jni_str!("java/util/ArrayList"))?;
            let list = env.new_object(&class, jni_sig!("()V"), &[])?;
            for name in names {
                let name = env.new_string(name)?;
                env.call_method(
                    &list,
                    jni_str!("add"),
                    jni_sig!("(Ljava/lang/Object;)Z"),
                    &[(&name).into()],
                )?;
                env.delete_local_ref(name);
            }
            let iterator =
                env.call_method(&list, jni_str!("iterator"), jni_sig!("()Ljava/util/Iterator;"), &[])?;
            Ok(iterator.into_object()?)
        }
    }
}

fn write_variable<'l>(env: &mut Env<'l>, variable: Variable) -> Result<JObject<'l>> {
    let class = env.find_class(jni_str!("org/apache/mesos/state/Variable"))?;
    let object = env.new_object(&class, jni_sig!("()V"), &[])?;
    VARIABLES.attach(env, &object, variable)?;
    Ok(object)
}

/// Defines JNI methods, each exported under its JNI symbol.
macro_rules! methods {
    ($($symbol:literal $name:ident($env:ident, $this:ident $(, $argument:ident: $type:ty)*) -> $result:ty $body:block)*) => {$(
        #[unsafe(export_name = $symbol)]
        extern "system" fn $name<'l>(
            mut env: EnvUnowned<'l>, $this: JObject<'l> $(, $argument: $type)*
        ) -> $result {
            env.with_env(|$env| -> Result<$result> { $body }).resolve::<Throw>()
        }
    )*};
}

methods! {
    "Java_org_apache_mesos_state_ZooKeeperState_initialize__Ljava_lang_String_2JLjava_util_concurrent_TimeUnit_2Ljava_lang_String_2"
    initialize(env, this, servers: JObject<'l>, timeout: sys::jlong, unit: JObject<'l>, path: JObject<'l>) -> () {
        start(env, &this, servers, (timeout, unit), path, None)
    }

    "Java_org_apache_mesos_state_ZooKeeperState_initialize__Ljava_lang_String_2JLjava_util_concurrent_TimeUnit_2Ljava_lang_String_2Ljava_lang_String_2_3B"
    initialize_with_account(
        env, this, servers: JObject<'l>, timeout: sys::jlong, unit: JObject<'l>, path: JObject<'l>,
        scheme: JObject<'l>, credentials: JByteArray<'l>
    ) -> () {
        let scheme = read_string(env, scheme)?;
        let account = String::from_utf8(read_bytes(env, &credentials)?).ok().filter(|_| scheme == "digest");
        let account = account.ok_or_else(|| {
            Error::Argument("ZooKeeper credentials need the scheme `digest` and the form `user:password`".to_owned())
        })?;
        start(env, &this, servers, (timeout, unit), path, Some(account))
    }

    "Java_org_apache_mesos_state_AbstractState_finalize" finalize(env, this) -> () {
        STATES.detach(env, &this).map(drop)
    }

    "Java_org_apache_mesos_state_AbstractState__1_1fetch" fetch(env, this, name: JObject<'l>) -> sys::jlong {
        let name = read_string(env, name)?;
        state(env, &this)?.submit(move |state| state.fetch(&name).map(|variable| StateResponse::Variable(Some(variable))))
    }

    "Java_org_apache_mesos_state_AbstractState__1_1store" store(env, this, variable: JObject<'l>) -> sys::jlong {
        let variable = read_variable(env, &variable)?;
        state(env, &this)?.submit(move |state| state.store(&variable).map(StateResponse::Variable))
    }

    "Java_org_apache_mesos_state_AbstractState__1_1expunge" expunge(env, this, variable: JObject<'l>) -> sys::jlong {
        let variable = read_variable(env, &variable)?;
        state(env, &this)?.submit(move |state| state.expunge(&variable).map(StateResponse::Expunged))
    }

    "Java_org_apache_mesos_state_AbstractState__1_1names" names(env, this) -> sys::jlong {
        state(env, &this)?.submit(|state| state.names().map(StateResponse::Names))
    }

    "Java_org_apache_mesos_state_Variable_value" value(env, this) -> JByteArray<'l> {
        let variable = read_variable(env, &this)?;
        Ok(env.byte_array_from_slice(variable.value())?)
    }

    "Java_org_apache_mesos_state_Variable_mutate" mutate(env, this, value: JByteArray<'l>) -> JObject<'l> {
        let value = read_bytes(env, &value)?;
        let variable = read_variable(env, &this)?;
        write_variable(env, variable.with(value))
    }

    "Java_org_apache_mesos_state_Variable_finalize" finalize_variable(env, this) -> () {
        VARIABLES.detach(env, &this).map(drop)
    }
}

fn start(
    env: &mut Env<'_>,
    this: &JObject<'_>,
    servers: JObject<'_>,
    (timeout, unit): (i64, JObject<'_>),
    path: JObject<'_>,
    account: Option<String>,
) -> Result<()> {
    let (servers, path) = (read_string(env, servers)?, read_string(env, path)?);
    let timeout = duration(env, timeout, &unit)?;
    let state = ZooKeeperState::new(&servers, &path, account.as_deref(), timeout);
    let state = State::start(state.map_err(|error| Error::Argument(error.to_string()))?)?;
    STATES.attach(env, this, state)
}

fn state(env: &mut Env<'_>, this: &JObject<'_>) -> Result<Arc<State>> {
    STATES.get(env, this)?.ok_or(FAILED)
}

fn read_variable(env: &mut Env<'_>, object: &JObject<'_>) -> Result<Variable> {
    if object.is_null() {
        return Err(Error::Null);
    }
    VARIABLES.get(env, object)?.map(|variable| (*variable).clone()).ok_or(FAILED)
}

/// Defines the JNI methods shared by the four future types, under one symbol per type. `AbstractState` passes
/// the future's handle as an argument. The future classes, used since Mesos 0.22.1, store it in a field.
macro_rules! future_methods {
    ($($function:ident $arguments:tt -> $result:ty: $($symbol:literal)*;)*) => {
        $($(future_methods! { $symbol $function $arguments $result })*)*
    };
    ($symbol:literal $function:ident (number $(, $argument:ident: $type:ty)*) $result:ty) => {
        const _: () = {
            #[unsafe(export_name = $symbol)]
            extern "system" fn method<'l>(
                mut env: EnvUnowned<'l>, _: JObject<'l>, number: sys::jlong $(, $argument: $type)*
            ) -> $result {
                env.with_env(|env| $function(env, number $(, $argument)*)).resolve::<Throw>()
            }
        };
    };
    ($symbol:literal $function:ident (this $(, $argument:ident: $type:ty)*) $result:ty) => {
        const _: () = {
            #[unsafe(export_name = $symbol)]
            extern "system" fn method<'l>(
                mut env: EnvUnowned<'l>, this: JObject<'l> $(, $argument: $type)*
            ) -> $result {
                env.with_env(|env| {
                    let number = env.get_field(&this, jni_str!("future"), jni_sig!("J"))?.into_long()?;
                    $function(env, number $(, $argument)*)
                })
                .resolve::<Throw>()
            }
        };
    };
}

future_methods! {
    cancel(number) -> sys::jboolean:
        "Java_org_apache_mesos_state_AbstractState__1_1fetch_1cancel"
        "Java_org_apache_mesos_state_AbstractState__1_1store_1cancel"
        "Java_org_apache_mesos_state_AbstractState__1_1expunge_1cancel"
        "Java_org_apache_mesos_state_AbstractState__1_1names_1cancel";
    cancel_running(this, interrupts: sys::jboolean) -> sys::jboolean:
        "Java_org_apache_mesos_state_AbstractState_00024FetchFuture_cancel"
        "Java_org_apache_mesos_state_AbstractState_00024StoreFuture_cancel"
        "Java_org_apache_mesos_state_AbstractState_00024ExpungeFuture_cancel"
        "Java_org_apache_mesos_state_AbstractState_00024NamesFuture_cancel";
    is_cancelled(number) -> sys::jboolean:
        "Java_org_apache_mesos_state_AbstractState__1_1fetch_1is_1cancelled"
        "Java_org_apache_mesos_state_AbstractState__1_1store_1is_1cancelled"
        "Java_org_apache_mesos_state_AbstractState__1_1expunge_1is_1cancelled"
        "Java_org_apache_mesos_state_AbstractState__1_1names_1is_1cancelled";
    is_cancelled(this) -> sys::jboolean:
        "Java_org_apache_mesos_state_AbstractState_00024FetchFuture_isCancelled"
        "Java_org_apache_mesos_state_AbstractState_00024StoreFuture_isCancelled"
        "Java_org_apache_mesos_state_AbstractState_00024ExpungeFuture_isCancelled"
        "Java_org_apache_mesos_state_AbstractState_00024NamesFuture_isCancelled";
    is_done(number) -> sys::jboolean:
        "Java_org_apache_mesos_state_AbstractState__1_1fetch_1is_1done"
        "Java_org_apache_mesos_state_AbstractState__1_1store_1is_1done"
        "Java_org_apache_mesos_state_AbstractState__1_1expunge_1is_1done"
        "Java_org_apache_mesos_state_AbstractState__1_1names_1is_1done";
    is_done(this) -> sys::jboolean:
        "Java_org_apache_mesos_state_AbstractState_00024FetchFuture_isDone"
        "Java_org_apache_mesos_state_AbstractState_00024StoreFuture_isDone"
        "Java_org_apache_mesos_state_AbstractState_00024ExpungeFuture_isDone"
        "Java_org_apache_mesos_state_AbstractState_00024NamesFuture_isDone";
    get(number) -> JObject<'l>:
        "Java_org_apache_mesos_state_AbstractState__1_1fetch_1get"
        "Java_org_apache_mesos_state_AbstractState__1_1store_1get"
        "Java_org_apache_mesos_state_AbstractState__1_1expunge_1get"
        "Java_org_apache_mesos_state_AbstractState__1_1names_1get";
    get(this) -> JObject<'l>:
        "Java_org_apache_mesos_state_AbstractState_00024FetchFuture_get__"
        "Java_org_apache_mesos_state_AbstractState_00024StoreFuture_get__"
        "Java_org_apache_mesos_state_AbstractState_00024ExpungeFuture_get__"
        "Java_org_apache_mesos_state_AbstractState_00024NamesFuture_get__";
    get_within(number, timeout: sys::jlong, unit: JObject<'l>) -> JObject<'l>:
        "Java_org_apache_mesos_state_AbstractState__1_1fetch_1get_1timeout"
        "Java_org_apache_mesos_state_AbstractState__1_1store_1get_1timeout"
        "Java_org_apache_mesos_state_AbstractState__1_1expunge_1get_1timeout"
        "Java_org_apache_mesos_state_AbstractState__1_1names_1get_1timeout";
    get_within(this, timeout: sys::jlong, unit: JObject<'l>) -> JObject<'l>:
        "Java_org_apache_mesos_state_AbstractState_00024FetchFuture_get__JLjava_util_concurrent_TimeUnit_2"
        "Java_org_apache_mesos_state_AbstractState_00024StoreFuture_get__JLjava_util_concurrent_TimeUnit_2"
        "Java_org_apache_mesos_state_AbstractState_00024ExpungeFuture_get__JLjava_util_concurrent_TimeUnit_2"
        "Java_org_apache_mesos_state_AbstractState_00024NamesFuture_get__JLjava_util_concurrent_TimeUnit_2";
    finalize_future(number) -> ():
        "Java_org_apache_mesos_state_AbstractState__1_1fetch_1finalize"
        "Java_org_apache_mesos_state_AbstractState__1_1store_1finalize"
        "Java_org_apache_mesos_state_AbstractState__1_1expunge_1finalize"
        "Java_org_apache_mesos_state_AbstractState__1_1names_1finalize";
    finalize_future(this) -> ():
        "Java_org_apache_mesos_state_AbstractState_00024FetchFuture_finalize"
        "Java_org_apache_mesos_state_AbstractState_00024StoreFuture_finalize"
        "Java_org_apache_mesos_state_AbstractState_00024ExpungeFuture_finalize"
        "Java_org_apache_mesos_state_AbstractState_00024NamesFuture_finalize";
}

fn future(handle: i64) -> Result<Arc<PendingRequest>> {
    FUTURES.get(handle).ok_or(FAILED)
}

fn cancel(_: &mut Env<'_>, handle: i64) -> Result<bool> {
    Ok(future(handle)?.cancel())
}

fn cancel_running(env: &mut Env<'_>, handle: i64, _interrupts: bool) -> Result<bool> {
    cancel(env, handle)
}

fn is_cancelled(_: &mut Env<'_>, handle: i64) -> Result<bool> {
    Ok(future(handle)?.is_cancelled())
}

fn is_done(_: &mut Env<'_>, handle: i64) -> Result<bool> {
    Ok(future(handle)?.is_done())
}

fn get<'l>(env: &mut Env<'l>, handle: i64) -> Result<JObject<'l>> {
    write(env, future(handle)?.wait(None)?)
}

fn get_within<'l>(env: &mut Env<'l>, handle: i64, timeout: i64, unit: JObject<'l>) -> Result<JObject<'l>> {
    let timeout = duration(env, timeout, &unit)?;
    write(env, future(handle)?.wait(Some(timeout))?)
}

fn finalize_future(_: &mut Env<'_>, handle: i64) -> Result<()> {
    FUTURES.remove(handle);
    Ok(())
}
