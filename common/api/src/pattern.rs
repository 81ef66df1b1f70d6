//! Regular expressions from clients, with a bounded cost to compile and to match.
//!
//! A limit on the compiled program is not enough, because the parser works before that limit applies: case folding visits
//! every character of a class, which takes milliseconds for `(?i)[\s\S]`. So [`Budget::parse`] checks the syntax tree first.
//!
//! An expression matches the whole value. As in RE2 and Java, `\d`, `\s` and `\w` match ASCII only.
//!
//! Every regular expression from a client must go through this module.
//!
//! ```
//! use mesos_api::pattern::Budget;
//!
//! let pattern = Budget::new(1024).parse(r"rack-\d+")?.compile(4096)?;
//! assert!(pattern.is_match("rack-12") && !pattern.is_match("rack-12b"));
//! # Ok::<(), mesos_api::pattern::PatternError>(())
//! ```

use std::cell::RefCell;

use regex_automata::meta::Regex;
use regex_automata::nfa::thompson::{Compiler, NFA, WhichCaptures};
use regex_syntax::ast::{self, Ast, ClassSetItem, Flag};
use regex_syntax::hir::translate::Translator;
use regex_syntax::hir::{Hir, Look};

/// Maximum length of an expression, in bytes.
pub const LENGTH_MAX: usize = 4096;
/// The fixed cost that each expression charges to a [`Budget`], in addition to its length.
const BASE_COST: usize = 128;
/// The cost that a Unicode class such as `\pL` charges to a [`Budget`]. It expands to hundreds of ranges.
const UNICODE_CLASS_COST: usize = 1024;
/// Maximum number of characters in a range of a case-insensitive expression.
const FOLDED_RANGE_MAX: u32 = 256;
/// Maximum nesting depth. The compiler recurses once per level.
const NESTING_MAX: u32 = 32;
/// Memory for the lazy DFA of one expression, in bytes.
const CACHE_BYTES: usize = 64 << 10;

/// The reason an expression is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The expression exceeds [`LENGTH_MAX`].
    #[error("it is longer than {LENGTH_MAX} bytes")]
    TooLong,
    /// A syntax error, with the parser's message.
    #[error("{0}")]
    Syntax(String),
    /// Case folding would be slow.
    #[error(
        "with (?i), a class cannot have \\p, a negated class or a range of more than {FOLDED_RANGE_MAX} characters in it"
    )]
    WideFolding,
    /// The compiled program exceeds this number of bytes.
    #[error("its compiled size exceeds {0} bytes")]
    TooLarge(usize),
    /// The [`Budget`], whose size is given, is exhausted.
    #[error(
        "all regular expressions together exceed {0} bytes, where each counts as {BASE_COST} more than its length and each \\p as {UNICODE_CLASS_COST}"
    )]
    OverBudget(usize),
}

/// Limits the total cost of all expressions in one request or spec.
#[derive(Debug)]
pub struct Budget {
    size: usize,
    used: usize,
}

/// A valid expression that has not been compiled yet.
#[derive(Debug)]
pub struct Parsed(Hir);

/// A compiled expression. A match takes time proportional to the size of the program times the length of the value.
#[derive(Debug, Clone)]
pub struct Pattern(Regex);

impl Budget {
    /// Creates a budget of `size` bytes. See [`PatternError::OverBudget`] for how expressions are charged.
    pub fn new(size: usize) -> Budget {
        Budget { size, used: 0 }
    }

    /// Parses an expression and charges it to this budget.
    ///
    /// # Errors
    /// Any [`PatternError`] but `TooLarge`.
    pub fn parse(&mut self, text: &str) -> Result<Parsed, PatternError> {
        if text.len() > LENGTH_MAX {
            return Err(PatternError::TooLong);
        }
        self.charge(BASE_COST + text.len())?;
        let text = ascii_classes(text);
        let tree = ast::parse::ParserBuilder::new().nest_limit(NESTING_MAX).build().parse(&text);
        let tree = tree.map_err(|error| PatternError::Syntax(error.kind().to_string()))?;
        let Ok(survey) = ast::visit(&tree, CostVisitor::default());
        if survey.folds_case && (survey.has_wide_class || survey.n_unicode_classes > 0) {
            return Err(PatternError::WideFolding);
        }
        self.charge(survey.n_unicode_classes * UNICODE_CLASS_COST)?;
        let hir = Translator::new().translate(&text, &tree);
        hir.map(Parsed).map_err(|error| PatternError::Syntax(error.kind().to_string()))
    }

    fn charge(&mut self, cost: usize) -> Result<(), PatternError> {
        self.used = self.used.saturating_add(cost);
        if self.used > self.size { Err(PatternError::OverBudget(self.size)) } else { Ok(()) }
    }
}

impl Parsed {
    /// Returns the number of NFA states. Much faster than [`compile`](Self::compile).
    ///
    /// # Errors
    ///
    /// Returns `TooLarge` if the NFA needs more than `bytes_max` bytes.
    pub fn measure(&self, bytes_max: usize) -> Result<usize, PatternError> {
        thread_local! {
            // A new compiler allocates tables that cost more than most expressions do.
            static COMPILER: RefCell<Compiler> = RefCell::new(Compiler::new());
        }
        let config = NFA::config().which_captures(WhichCaptures::None).nfa_size_limit(Some(bytes_max));
        let program = COMPILER.with_borrow_mut(|compiler| {
            compiler.configure(config).build_from_hir(&self.0).map_err(|_| PatternError::TooLarge(bytes_max))
        })?;
        Ok(program.states().len())
    }

    /// Compiles the expression, anchored at both ends.
    ///
    /// # Errors
    ///
    /// See [`measure`](Self::measure).
    pub fn compile(self, bytes_max: usize) -> Result<Pattern, PatternError> {
        self.measure(bytes_max)?;
        // The anchors and the reverse NFA need more memory than was measured.
        let config = Regex::config()
            .nfa_size_limit(Some(bytes_max.saturating_mul(4).saturating_add(CACHE_BYTES)))
            .which_captures(WhichCaptures::Implicit)
            .hybrid_cache_capacity(CACHE_BYTES)
            .auto_prefilter(false)
            .onepass(false)
            .backtrack(false)
            .dfa(false);
        let anchored = Hir::concat(vec![Hir::look(Look::Start), self.0, Hir::look(Look::End)]);
        let compiled = Regex::builder().configure(config).build_from_hir(&anchored);
        compiled.map(Pattern).map_err(|_| PatternError::TooLarge(bytes_max))
    }
}

impl Pattern {
    /// Returns true if the entire value matches.
    pub fn is_match(&self, value: &str) -> bool {
        self.0.is_match(value)
    }
}

/// Collects the features of a syntax tree that cost more than their length suggests.
#[derive(Default)]
struct CostVisitor {
    folds_case: bool,
    has_wide_class: bool,
    n_unicode_classes: usize,
}

impl ast::Visitor for CostVisitor {
    type Output = CostVisitor;
    type Err = !;

    fn finish(self) -> Result<CostVisitor, Self::Err> {
        Ok(self)
    }

    fn visit_pre(&mut self, tree: &Ast) -> Result<(), Self::Err> {
        let flags = match tree {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            _ => None,
        };
        self.folds_case |= flags.is_some_and(|it| it.flag_state(Flag::CaseInsensitive) == Some(true));
        self.n_unicode_classes += usize::from(matches!(tree, Ast::ClassUnicode(_)));
        Ok(())
    }

    /// The outermost class is folded before it is negated, so only its items can be wide.
    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Self::Err> {
        self.n_unicode_classes += usize::from(matches!(item, ClassSetItem::Unicode(_)));
        self.has_wide_class |= match item {
            ClassSetItem::Range(range) => {
                u32::from(range.end.c).abs_diff(range.start.c.into()) >= FOLDED_RANGE_MAX
            }
            ClassSetItem::Ascii(class) => class.negated,
            ClassSetItem::Bracketed(class) => class.negated,
            ClassSetItem::Perl(_) => true,
            _ => false,
        };
        Ok(())
    }
}

/// Rewrites `\d`, `\s`, `\w` and their negations as ASCII classes. A single Unicode `\w` would need hundreds
/// of NFA states.
fn ascii_classes(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let escaped = if c == '\\' { chars.next() } else { None };
        match escaped {
            // These are also valid inside another class.
            Some('d') => out.push_str("[0-9]"),
            Some('D') => out.push_str("[^0-9]"),
            Some('s') => out.push_str(r"[\t\n\f\r\x20]"),
            Some('S') => out.push_str(r"[^\t\n\f\r\x20]"),
            Some('w') => out.push_str("[0-9A-Za-z_]"),
            Some('W') => out.push_str("[^0-9A-Za-z_]"),
            escaped => {
                out.push(c);
                out.extend(escaped);
            }
        }
    }
    out
}
