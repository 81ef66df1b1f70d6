//! Numbers with which Java objects refer to what this library keeps for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use jni::objects::{JObject, JValue};
use jni::strings::JNIStr;
use jni::{Env, jni_sig};
use parking_lot::Mutex;

use crate::java::Result;

/// Values by their number. A number is safe where a pointer would not be: Java may call a native method at any time, also before the
/// constructor has ended, or when it has failed.
pub(crate) struct Table<T>(Mutex<(i64, BTreeMap<i64, Arc<T>>)>);

impl<T> Table<T> {
    pub(crate) const fn new() -> Table<T> {
        Table(Mutex::new((0, BTreeMap::new())))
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

/// The values of all Java objects of one class, which have the number in a field.
pub(crate) struct Handles<T> {
    field: &'static JNIStr,
    values: Table<T>,
}

impl<T> Handles<T> {
    pub(crate) const fn new(field: &'static JNIStr) -> Handles<T> {
        Handles { field, values: Table::new() }
    }

    /// Makes `value` that of the object.
    pub(crate) fn attach(&self, env: &mut Env<'_>, object: &JObject<'_>, value: T) -> Result<()> {
        let handle = self.values.add(Arc::new(value));
        Ok(env.set_field(object, self.field, jni_sig!("J"), JValue::Long(handle))?)
    }

    /// The value of the object. `None` if it has none, because its constructor has failed.
    pub(crate) fn get(&self, env: &mut Env<'_>, object: &JObject<'_>) -> Result<Option<Arc<T>>> {
        Ok(self.values.get(self.handle(env, object)?))
    }

    /// Takes the value from the object.
    pub(crate) fn detach(&self, env: &mut Env<'_>, object: &JObject<'_>) -> Result<Option<Arc<T>>> {
        Ok(self.values.remove(self.handle(env, object)?))
    }

    fn handle(&self, env: &mut Env<'_>, object: &JObject<'_>) -> Result<i64> {
        Ok(env.get_field(object, self.field, jni_sig!("J"))?.into_long()?)
    }
}
