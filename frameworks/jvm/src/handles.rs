//! Integer handles through which Java objects refer to their native state.

use std::collections::BTreeMap;
use std::sync::Arc;

use jni::objects::{JObject, JValue};
use jni::strings::JNIStr;
use jni::{Env, jni_sig};
use parking_lot::Mutex;

use crate::java::Result;

/// Maps handles to values. A handle is safe where a raw pointer is not: Java may call a native method at any
/// time, including before the constructor has returned or after it threw.
pub(crate) struct HandleTable<T>(Mutex<(i64, BTreeMap<i64, Arc<T>>)>);

impl<T> HandleTable<T> {
    pub(crate) const fn new() -> HandleTable<T> {
        HandleTable(Mutex::new((0, BTreeMap::new())))
    }

    pub(crate) fn add(&self, value: Arc<T>) -> i64 {
        let (last, values) = &mut *self.0.lock();
        *last += 1;
        values.insert(*last, value);
        *last
    }

    pub(crate) fn get(&self, handle: i64) -> Option<Arc<T>> {
        self.0.lock().1.get(&handle).cloned()
    }

    pub(crate) fn remove(&self, handle: i64) -> Option<Arc<T>> {
        self.0.lock().1.remove(&handle)
    }
}

/// The native state of all instances of one Java class. Each instance stores its handle in `field`.
pub(crate) struct Handles<T> {
    field: &'static JNIStr,
    values: HandleTable<T>,
}

impl<T> Handles<T> {
    pub(crate) const fn new(field: &'static JNIStr) -> Handles<T> {
        Handles { field, values: HandleTable::new() }
    }

    /// Stores `value` and writes its handle to `object`.
    pub(crate) fn attach(&self, env: &mut Env<'_>, object: &JObject<'_>, value: T) -> Result<()> {
        let handle = self.values.add(Arc::new(value));
        Ok(env.set_field(object, self.field, jni_sig!("J"), JValue::Long(handle))?)
    }

    /// Returns the object's native state, or `None` if its constructor failed.
    pub(crate) fn get(&self, env: &mut Env<'_>, object: &JObject<'_>) -> Result<Option<Arc<T>>> {
        Ok(self.values.get(self.handle(env, object)?))
    }

    /// Removes and returns the object's native state.
    pub(crate) fn detach(&self, env: &mut Env<'_>, object: &JObject<'_>) -> Result<Option<Arc<T>>> {
        Ok(self.values.remove(self.handle(env, object)?))
    }

    fn handle(&self, env: &mut Env<'_>, object: &JObject<'_>) -> Result<i64> {
        Ok(env.get_field(object, self.field, jni_sig!("J"))?.into_long()?)
    }
}
