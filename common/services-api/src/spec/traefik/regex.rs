//! Checks the regular expressions of labels. `regex_syntax` accepts nearly the same syntax as Go.

use std::collections::BTreeSet;

use regex_syntax::ast::{self, ClassSetItem};
use regex_syntax::hir::{Hir, HirKind, Look};

/// Go does not nest character classes, and would find other groups.
struct NoNestedClass;

impl ast::Visitor for NoNestedClass {
    type Output = ();
    type Err = ();

    fn finish(self) -> Result<(), ()> {
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), ()> {
        if matches!(item, ClassSetItem::Bracketed(_)) { Err(()) } else { Ok(()) }
    }
}

pub(super) fn parse(text: &str) -> Option<Hir> {
    ast::visit(&ast::parse::Parser::new().parse(text).ok()?, NoNestedClass).ok()?;
    // Without Unicode tables, `\d` and `\w` are ASCII, as in Go.
    regex_syntax::ParserBuilder::new().unicode(false).utf8(false).build().parse(text).ok()
}

/// Returns whether a replacement has each byte of its input at most once. Otherwise a series of them grows it exponentially.
/// See `Regexp.Expand` in Go's reference.
pub(super) fn is_linear(regex: &Hir, replacement: &str) -> bool {
    let mut used = BTreeSet::new();
    let are_distinct = replacement.replace("$$", "-").split('$').skip(1).all(|rest| {
        let name =
            rest.trim_start_matches('{').split(|it: char| !it.is_ascii_alphanumeric() && it != '_').next();
        match name.map(str::parse::<u32>) {
            Some(Ok(group)) if group > 0 => used.insert(group),
            _ => false,
        }
    });
    are_distinct && regex.properties().look_set_prefix().contains(Look::Start) && depth(regex, &used) <= 1
}

/// Returns how deeply these groups are nested.
fn depth(regex: &Hir, groups: &BTreeSet<u32>) -> usize {
    let is_used = matches!(regex.kind(), HirKind::Capture(it) if groups.contains(&it.index));
    usize::from(is_used) + regex.kind().subs().iter().map(|it| depth(it, groups)).max().unwrap_or(0)
}
