//! A YAML tree whose nodes know where they were written, and whether they were read.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

use crate::diagnostic::{Diagnostic, Result, suggestion};

/// The file that a node comes from.
pub(crate) struct Source {
    pub(crate) path: PathBuf,
    /// The absolute directory at which its relative paths start.
    pub(crate) directory: PathBuf,
    /// The variables for its interpolation.
    pub(crate) variables: Rc<BTreeMap<String, String>>,
}

#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) value: Value,
    pub(crate) tag: Option<Tag>,
    pub(crate) source: Rc<Source>,
    pub(crate) line: usize,
    /// Such as `services.web.ports`. The items of a list have the list's key.
    pub(crate) key: Rc<str>,
    is_read: Cell<bool>,
}

#[derive(Clone)]
pub(crate) enum Value {
    Null,
    /// Any scalar. Its key decides its type, because interpolation yields only strings.
    Text(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

/// How a node is merged with the same key of an earlier file.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Tag {
    Reset,
    Override,
}

impl Node {
    pub(crate) fn null(source: Rc<Source>, line: usize, key: Rc<str>) -> Node {
        Node { value: Value::Null, tag: None, source, line, key, is_read: Cell::new(false) }
    }

    /// Returns a node at the same place with another value.
    pub(crate) fn with(&self, value: Value) -> Node {
        Node { value, ..Node::null(self.source.clone(), self.line, self.key.clone()) }
    }

    pub(crate) fn diagnostic(&self, message: impl Display) -> Diagnostic {
        Diagnostic { key: self.key.to_string(), ..Diagnostic::at(&self.source.path, self.line, message) }
    }

    /// Quotes what was found, unless that may be the value of a variable.
    pub(crate) fn expected(&self, what: impl Display) -> Diagnostic {
        let found = match &self.value {
            Value::Null => "nothing".to_owned(),
            Value::Text(_) if self.key.split('.').any(|it| it == "environment") => "a string".to_owned(),
            Value::Text(text) => format!("`{:.100}`", text.escape_debug().to_string()),
            Value::List(_) => "a list".to_owned(),
            Value::Map(_) => "a mapping".to_owned(),
        };
        self.diagnostic(format!("expected {what}, but found {found}"))
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub(crate) fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    /// Returns the entry `name` of a mapping, without marking it as read.
    pub(crate) fn peek(&self, name: &str) -> Option<&Node> {
        let Value::Map(map) = &self.value else { return None };
        map.get(name)
    }

    /// Reads the node at a path such as `deploy.replicas`. A null counts as missing.
    pub(crate) fn get(&self, path: &str) -> Option<&Node> {
        path.split('.')
            .try_fold(self, |node, name| node.peek(name).map(Node::read))
            .filter(|it| !it.is_null())
    }

    /// Reads and converts an optional key.
    pub(crate) fn optional<'a, T>(
        &'a self,
        path: &str,
        convert: impl FnOnce(&'a Node) -> Result<T>,
    ) -> Result<Option<T>> {
        self.get(path).map(convert).transpose()
    }

    pub(crate) fn required(&self, path: &str) -> Result<&Node> {
        self.get(path).ok_or_else(|| self.diagnostic(format!("`{path}` is missing")))
    }

    /// Reads a boolean that defaults to false.
    pub(crate) fn flag(&self, path: &str) -> Result<bool> {
        Ok(self.optional(path, Node::boolean)?.unwrap_or(false))
    }

    /// Reads an optional list. A single value counts as a list of one item.
    pub(crate) fn list(&self, path: &str) -> &[Node] {
        self.get(path).map_or(&[], |node| match &node.value {
            Value::List(items) => items,
            _ => std::slice::from_ref(node),
        })
    }

    /// Reads all entries of an optional mapping.
    pub(crate) fn entries(&self, path: &str) -> Result<Vec<(&str, &Node)>> {
        let Some(node) = self.get(path) else { return Ok(Vec::new()) };
        let Value::Map(map) = &node.value else { return Err(node.expected("a mapping")) };
        Ok(map.iter().map(|(name, node)| (name.as_str(), node.read())).collect())
    }

    /// Marks a key as read if it has one of `values`, which describe what happens anyway.
    pub(crate) fn accept(&self, name: &str, values: &[&str]) {
        if self.peek(name).is_some_and(|it| it.text().is_ok_and(|text| values.contains(&text))) {
            self.get(name);
        }
    }

    fn read(&self) -> &Node {
        self.is_read.set(true);
        self
    }

    /// Returns the outermost entries below this node that were never read. Extensions of other tools do not count.
    pub(crate) fn unread(&self) -> Vec<(&str, &Node)> {
        match &self.value {
            Value::Null | Value::Text(_) => Vec::new(),
            Value::List(items) => items.iter().flat_map(Node::unread).collect(),
            Value::Map(map) => map
                .iter()
                .filter(|(name, node)| !node.is_null() && (*name == "x-mesos" || !name.starts_with("x-")))
                .flat_map(
                    |(name, node)| {
                        if node.is_read.get() { node.unread() } else { vec![(name.as_str(), node)] }
                    },
                )
                .collect(),
        }
    }

    pub(crate) fn children(&self) -> Vec<&Node> {
        match &self.value {
            Value::Null | Value::Text(_) => Vec::new(),
            Value::List(items) => items.iter().collect(),
            Value::Map(map) => map.values().collect(),
        }
    }

    /// Returns whether it is an empty string, list or mapping.
    pub(crate) fn is_empty(&self) -> bool {
        match &self.value {
            Value::Null => true,
            Value::Text(text) => text.is_empty(),
            Value::List(items) => items.is_empty(),
            Value::Map(map) => map.is_empty(),
        }
    }

    pub(crate) fn children_mut(&mut self) -> Vec<&mut Node> {
        match &mut self.value {
            Value::Null | Value::Text(_) => Vec::new(),
            Value::List(items) => items.iter_mut().collect(),
            Value::Map(map) => map.values_mut().collect(),
        }
    }

    pub(crate) fn map_mut(&mut self) -> Option<&mut BTreeMap<String, Node>> {
        if let Value::Map(map) = &mut self.value { Some(map) } else { None }
    }

    pub(crate) fn child_mut(&mut self, name: &str) -> Option<&mut Node> {
        self.map_mut()?.get_mut(name)
    }

    pub(crate) fn text(&self) -> Result<&str> {
        if let Value::Text(text) = &self.value { Ok(text) } else { Err(self.expected("a string")) }
    }

    pub(crate) fn string(&self) -> Result<String> {
        self.text().map(str::to_owned)
    }

    /// Converts a scalar. `what` describes the values that `parse` accepts.
    pub(crate) fn parse<'a, T>(&'a self, what: &str, parse: impl FnOnce(&'a str) -> Option<T>) -> Result<T> {
        self.text().ok().and_then(parse).ok_or_else(|| self.expected(what))
    }

    pub(crate) fn boolean(&self) -> Result<bool> {
        self.parse("true or false", |text| match &*text.to_lowercase() {
            "true" | "yes" | "y" | "on" => Some(true),
            "false" | "no" | "n" | "off" => Some(false),
            _ => None,
        })
    }

    pub(crate) fn count(&self) -> Result<u32> {
        self.parse("a whole number", |text| text.parse().ok())
    }

    pub(crate) fn one_of<T: Copy>(&self, choices: &[(&str, T)]) -> Result<T> {
        let text = self.text()?;
        choices.iter().find(|(name, _)| *name == text).map(|(_, value)| *value).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
            let mut error = self.expected(format!("one of {}", names.join(", ")));
            error.message += &suggestion(text, names);
            error
        })
    }

    /// Returns the absolute local path that this node names.
    pub(crate) fn path(&self) -> Result<PathBuf> {
        Ok(self.resolve(self.text()?))
    }

    /// Resolves a local path that was written in this node's file.
    pub(crate) fn resolve(&self, path: &str) -> PathBuf {
        match (Path::new(path).strip_prefix("~"), self.source.variables.get("HOME")) {
            (Ok(rest), Some(home)) => normalize(&Path::new(home).join(rest)),
            _ => normalize(&self.source.directory.join(path)),
        }
    }
}

/// Removes `.`, `..` and redundant slashes, without following symlinks.
pub(crate) fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if normal.has_root() => _ = normal.pop(),
            _ => normal.push(part),
        }
    }
    normal
}
