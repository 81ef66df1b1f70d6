//! Writes large JSON documents directly into a buffer.

use serde::Serialize;

/// Writes the fields of an object.
pub struct Object<'a> {
    out: &'a mut Vec<u8>,
    first: bool,
}

impl<'a> Object<'a> {
    /// Starts an object at the end of `out`.
    pub fn new(out: &'a mut Vec<u8>) -> Self {
        out.push(b'{');
        Object { out, first: true }
    }

    fn key(&mut self, name: &str) {
        comma(self.out, &mut self.first);
        mesos_api::json::write(self.out, name);
        self.out.push(b':');
    }

    /// Writes a string.
    pub fn field(&mut self, name: &str, value: &str) {
        self.serialize(name, value);
    }

    /// Writes a field of any type.
    pub fn serialize(&mut self, name: &str, value: &(impl Serialize + ?Sized)) {
        self.key(name);
        mesos_api::json::write(self.out, value);
    }

    /// Writes a field if it has a value.
    pub fn optional(&mut self, name: &str, value: Option<&(impl Serialize + ?Sized)>) {
        if let Some(value) = value {
            self.serialize(name, value);
        }
    }

    /// Writes a field whose value is already serialized JSON.
    pub fn raw(&mut self, name: &str, fragment: &[u8]) {
        self.key(name);
        self.out.extend_from_slice(fragment);
    }

    /// Starts a field that is an object.
    pub fn object(&mut self, name: &str) -> Object<'_> {
        self.key(name);
        Object::new(self.out)
    }

    /// Starts a field that is an array.
    pub fn array(&mut self, name: &str) -> Array<'_> {
        self.key(name);
        Array::new(self.out)
    }

    /// Closes the object.
    pub fn end(self) {
        self.out.push(b'}');
    }
}

/// Writes the elements of an array.
pub struct Array<'a> {
    out: &'a mut Vec<u8>,
    first: bool,
}

impl<'a> Array<'a> {
    /// Starts an array at the end of `out`.
    pub fn new(out: &'a mut Vec<u8>) -> Self {
        out.push(b'[');
        Array { out, first: true }
    }

    /// Writes an element that is already serialized JSON.
    pub fn raw(&mut self, fragment: &[u8]) {
        comma(self.out, &mut self.first);
        self.out.extend_from_slice(fragment);
    }

    /// Writes an element of any type.
    pub fn serialize(&mut self, value: &(impl Serialize + ?Sized)) {
        comma(self.out, &mut self.first);
        mesos_api::json::write(self.out, value);
    }

    /// Starts an element that is an object.
    pub fn object(&mut self) -> Object<'_> {
        comma(self.out, &mut self.first);
        Object::new(self.out)
    }

    /// Closes the array.
    pub fn end(self) {
        self.out.push(b']');
    }
}

fn comma(out: &mut Vec<u8>, first: &mut bool) {
    if !std::mem::replace(first, false) {
        out.push(b',');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_and_arrays_are_valid_json() {
        let mut out = Vec::new();
        let mut object = Object::new(&mut out);
        object.field("a\"", "b");
        object.optional("none", None::<&str>);
        let mut array = object.array("list");
        array.raw(b"1");
        array.serialize("x");
        let inner = array.object();
        inner.end();
        array.end();
        let mut inner = object.object("inner");
        inner.serialize("n", &1.0);
        inner.end();
        object.end();
        assert_eq!(String::from_utf8(out).unwrap(), r#"{"a\"":"b","list":[1,"x",{}],"inner":{"n":1.0}}"#);
    }
}
