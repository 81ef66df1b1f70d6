//! Bounds the work for one project, whatever multiplies it: aliases, `extends`, `include`, variables, or files that many services read.

use std::cell::Cell;

use crate::diagnostic::{Diagnostic, Result};
use crate::node::{Node, Value};

/// What a project may expand to, in bytes of memory. A stack with 1,000 ordinary services takes a tenth of this.
const BYTES_MAX: usize = 64 << 20;
/// The least that a YAML document costs. It bounds the number of files that are opened.
pub(crate) const DOCUMENT_BYTES: usize = 32 << 10;

/// The bytes that have been read or copied so far.
#[derive(Default)]
pub(crate) struct Budget(Cell<usize>);

impl Budget {
    /// Fails once the limit is exceeded. `locate` adds the place to a message.
    pub(crate) fn charge(&self, n_bytes: usize, locate: impl FnOnce(&str) -> Diagnostic) -> Result<()> {
        self.0.set(self.0.get().saturating_add(n_bytes));
        if self.is_exhausted() {
            return Err(locate(&format!(
                "the project expands to more than {} MiB, with its aliases, variables, `extends`, `include` and files",
                BYTES_MAX >> 20
            )));
        }
        Ok(())
    }

    /// Charges for `node`, without its children.
    pub(crate) fn charge_node(&self, node: &Node) -> Result<()> {
        let own_bytes = match &node.value {
            Value::Text(text) => text.len(),
            Value::Map(map) => map.keys().map(|name| size_of::<String>() + name.len()).sum(),
            Value::Null | Value::List(_) => 0,
        };
        self.charge(size_of::<Node>() + own_bytes, |message| node.diagnostic(message))
    }

    /// Charges for a copy of `node`.
    pub(crate) fn charge_tree(&self, node: &Node) -> Result<()> {
        self.charge_node(node)?;
        node.children().into_iter().try_for_each(|child| self.charge_tree(child))
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.0.get() > BYTES_MAX
    }
}
