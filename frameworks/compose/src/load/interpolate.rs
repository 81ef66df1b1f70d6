//! Substitutes `$NAME` and `${NAME…}`. See "Interpolation" in the specification.

use crate::budget::Budget;
use crate::diagnostic::{Diagnostic, Result, Warnings};
use crate::node::{Node, Value};

const DEPTH_MAX: usize = 32;
/// Each line of an environment file can double the length of a value.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// Interpolates all values below `node`. Keys are left as they are.
pub(super) fn tree(node: &mut Node, warnings: &Warnings, budget: &Budget) -> Result<()> {
    if let Value::Text(text) = &node.value {
        let lookup = |name: &str| node.source.variables.get(name).cloned();
        let text =
            Interpolator { lookup: &lookup, locate: &|message| node.diagnostic(message), warnings, budget }
                .expand(text)?;
        node.value = Value::Text(text);
    }
    node.children_mut().into_iter().try_for_each(|child| tree(child, warnings, budget))
}

pub(super) struct Interpolator<'a> {
    pub(super) lookup: &'a dyn Fn(&str) -> Option<String>,
    /// Adds the place of the text to a message.
    pub(super) locate: &'a dyn Fn(&str) -> Diagnostic,
    pub(super) warnings: &'a Warnings,
    pub(super) budget: &'a Budget,
}

impl Interpolator<'_> {
    pub(super) fn expand(&self, text: &str) -> Result<String> {
        self.expand_nested(text, 0)
    }

    fn expand_nested(&self, mut text: &str, depth: usize) -> Result<String> {
        let mut expanded = String::new();
        while let Some((before, after)) = text.split_once('$') {
            expanded += before;
            let (name, rest) = split_name(after);
            if let Some(inner) = after.strip_prefix('{') {
                let end = closing_brace(inner).filter(|_| depth < DEPTH_MAX).ok_or_else(|| self.invalid())?;
                expanded += &self.evaluate(&inner[..end], depth)?;
                text = &inner[end + 1..];
            } else if name.is_empty() {
                expanded.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
            } else {
                expanded += &self.evaluate(name, depth)?;
                text = rest;
            }
            if expanded.len() > VALUE_BYTES_MAX {
                return Err((self.locate)(&format!("expands to more than {VALUE_BYTES_MAX} bytes")));
            }
        }
        Ok(expanded + text)
    }

    /// Evaluates the text between `${` and `}`.
    fn evaluate(&self, expression: &str, depth: usize) -> Result<String> {
        let (name, rest) = split_name(expression);
        if name.is_empty() {
            return Err(self.invalid());
        }
        let value = (self.lookup)(name);
        self.budget.charge(value.as_ref().map_or(0, String::len), self.locate)?;
        if rest.is_empty() {
            if value.is_none() {
                let warning =
                    format!("the variable {name} is not set, so it is empty; `$$` is a literal `$`");
                self.warnings.add((self.locate)(&warning));
            }
            return Ok(value.unwrap_or_default());
        }
        let (value, rest) = match rest.strip_prefix(':') {
            Some(rest) => (value.filter(|it| !it.is_empty()), rest),
            None => (value, rest),
        };
        match (rest.split_at_checked(1), value) {
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => self.expand_nested(word, depth + 1),
            (Some(("+", _)), None) => Ok(String::new()),
            (Some(("?", word)), None) => {
                let reason = self.expand_nested(word, depth + 1)?;
                let separator = if reason.is_empty() { "" } else { ": " };
                Err((self.locate)(&format!(
                    "set the variable {name} in the environment or in .env{separator}{reason}"
                )))
            }
            _ => Err(self.invalid()),
        }
    }

    fn invalid(&self) -> Diagnostic {
        (self.locate)(
            "invalid interpolation; expected ${NAME}, ${NAME:-default} or ${NAME:?error}, or `$$` for a literal `$`",
        )
    }
}

/// Splits off the variable name at the start of `text`, which may be empty.
fn split_name(text: &str) -> (&str, &str) {
    let is_name =
        |(at, c): &(usize, u8)| c.is_ascii_alphabetic() || *c == b'_' || *at > 0 && c.is_ascii_digit();
    text.split_at(text.bytes().enumerate().take_while(is_name).count())
}

fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1;
    text.bytes().position(|c| {
        open += i32::from(c == b'{') - i32::from(c == b'}');
        open == 0
    })
}
