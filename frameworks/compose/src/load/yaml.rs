//! Builds a tree from YAML events, and expands aliases and merge keys (<https://yaml.org/type/merge.html>).

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use libyaml_safer::{EventData, Parser, ScalarStyle, Scanner, TokenData};

use crate::budget::{Budget, DOCUMENT_BYTES};
use crate::diagnostic::{Diagnostic, Result};
use crate::node::{Node, Source, Tag, Value};

const DEPTH_MAX: usize = 64;

/// Returns the documents in `text` that are not empty.
pub(super) fn parse(text: &str, source: &Rc<Source>, budget: &Budget) -> Result<Vec<Node>> {
    // The parser panics on a block scalar that has no final line break.
    let text = format!("{}\n", text.strip_suffix('\n').unwrap_or(text));
    if let Some(line) = tag_before_comma(&text) {
        return Err(Diagnostic::at(&source.path, line, "invalid YAML; quote values that start with `!`"));
    }
    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let mut builder = Builder { parser, source, anchors: BTreeMap::new(), budget };
    let mut documents = Vec::new();
    while let Some(document) = builder.node("".into(), 0)? {
        budget.charge(DOCUMENT_BYTES, |message| document.diagnostic(message))?;
        documents.extend((!document.is_null()).then_some(document));
    }
    Ok(documents)
}

/// Returns the line of a tag that is directly followed by a comma, as in `[test, !, -f]`. The parser panics on that, so
/// this scans a copy with a space before each comma.
fn tag_before_comma(text: &str) -> Option<usize> {
    if !text.split_whitespace().any(|word| word.contains('!') && word.contains(',')) {
        return None;
    }
    let spaced = text.replace(',', " ,");
    let mut scanner = Scanner::new();
    scanner.set_input(spaced.as_bytes());
    let mut tag_end = None;
    for token in scanner.map_while(|it| it.ok()) {
        match token.data {
            TokenData::Tag { .. } => tag_end = Some(token.end_mark.index),
            TokenData::FlowEntry if tag_end.is_some_and(|end| end + 1 == token.start_mark.index) => {
                return Some(token.start_mark.line as usize + 1);
            }
            _ => {}
        }
    }
    None
}

struct Builder<'a> {
    parser: Parser<&'a [u8]>,
    source: &'a Rc<Source>,
    anchors: BTreeMap<String, Node>,
    budget: &'a Budget,
}

impl Builder<'_> {
    /// Returns the next event within a document, and its line.
    fn event(&mut self) -> Result<(EventData, usize)> {
        loop {
            // `tag_before_comma` misses a tag that comes just before another syntax error.
            let parsed = catch_unwind(AssertUnwindSafe(|| self.parser.parse())).map_err(|_| {
                Diagnostic::at(&self.source.path, 0, "invalid YAML; quote values that start with `!`")
            })?;
            let event = parsed.map_err(|error| {
                let line = error.problem_mark().map_or(0, |it| it.line as usize + 1);
                let context = error.context().map(|it| format!(" {it}")).unwrap_or_default();
                Diagnostic::at(&self.source.path, line, format!("invalid YAML: {}{context}", error.problem()))
            })?;
            match event.data {
                EventData::StreamStart { .. }
                | EventData::DocumentStart { .. }
                | EventData::DocumentEnd { .. } => {}
                data => return Ok((data, event.start_mark.line as usize + 1)),
            }
        }
    }

    /// Returns the next node, or `None` at the end of the enclosing collection.
    fn node(&mut self, key: Rc<str>, depth: usize) -> Result<Option<Node>> {
        let (event, line) = self.event()?;
        let mut node = Node::null(self.source.clone(), line, key);
        check_depth(&node, depth)?;
        let (anchor, tag) = match event {
            EventData::Alias { anchor } => {
                let unknown = || node.diagnostic(format!("the anchor `&{anchor}` is not defined above"));
                let anchored = self.anchors.get(&anchor).ok_or_else(unknown)?;
                (node.value, node.tag) = (anchored.value.clone(), anchored.tag);
                self.charge_copy(&node, depth)?;
                return Ok(Some(node));
            }
            EventData::Scalar { anchor, tag, value, style, .. } => {
                let is_plain = style == ScalarStyle::Plain && tag.as_deref() != Some("tag:yaml.org,2002:str");
                node.value = match &*value {
                    "" | "~" | "null" | "Null" | "NULL" if is_plain => Value::Null,
                    "True" | "TRUE" | "False" | "FALSE" if is_plain => Value::Text(value.to_lowercase()),
                    _ => Value::Text(value),
                };
                (anchor, tag)
            }
            EventData::SequenceStart { anchor, tag, .. } => {
                let items = std::iter::from_fn(|| self.node(node.key.clone(), depth + 1).transpose());
                node.value = Value::List(items.collect::<Result<_>>()?);
                (anchor, tag)
            }
            EventData::MappingStart { anchor, tag, .. } => {
                node.value = Value::Map(self.mapping(&node.key, depth + 1)?);
                (anchor, tag)
            }
            _ => return Ok(None),
        };
        node.tag = match tag.as_deref() {
            Some("!reset") => Some(Tag::Reset),
            Some("!override") => Some(Tag::Override),
            Some(tag) if tag.starts_with('!') => {
                return Err(node.diagnostic("unknown tag; use !reset or !override, or quote the value"));
            }
            _ => None,
        };
        self.budget.charge_node(&node)?;
        if let Some(anchor) = anchor {
            self.charge_copy(&node, depth)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(Some(node))
    }

    fn mapping(&mut self, parent: &Rc<str>, depth: usize) -> Result<BTreeMap<String, Node>> {
        let (mut map, mut merged) = (BTreeMap::new(), Vec::new());
        while let Some(key) = self.node(parent.clone(), depth)? {
            let name = key.text()?;
            let path =
                if parent.is_empty() { format!("{name:.100}") } else { format!("{parent:.300}.{name:.100}") };
            let Some(mut node) = self.node(path.into(), depth)? else { break };
            node.line = key.line;
            if name == "<<" {
                merged.extend(if let Value::List(items) = node.value { items } else { vec![node] });
            } else if let Some(first) = map.insert(name.to_owned(), node) {
                return Err(key.diagnostic(format!("`{name}` is already defined at line {}", first.line)));
            }
        }
        for node in merged {
            let Value::Map(defaults) = node.value else { return Err(node.expected("a mapping")) };
            for (name, default) in defaults {
                map.entry(name).or_insert(default);
            }
        }
        Ok(map)
    }

    /// Charges a copy of `node` at `depth` against the limits.
    fn charge_copy(&self, node: &Node, depth: usize) -> Result<()> {
        check_depth(node, depth)?;
        self.budget.charge_node(node)?;
        node.children().into_iter().try_for_each(|child| self.charge_copy(child, depth + 1))
    }
}

fn check_depth(node: &Node, depth: usize) -> Result<()> {
    if depth > DEPTH_MAX {
        Err(node.diagnostic(format!("is nested more than {DEPTH_MAX} levels deep")))
    } else {
        Ok(())
    }
}
