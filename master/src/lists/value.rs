//! The rows of the master's lists.

use std::borrow::Cow;

use mesos_api::filter::Fields;
pub(crate) use mesos_api::filter::Value;
use serde::Serialize;

/// A text value, or `Absent` if `text` is empty.
pub(crate) fn non_empty(text: &str) -> Option<Cow<'_, str>> {
    (!text.is_empty()).then_some(Cow::Borrowed(text))
}

/// Treats a timestamp of zero as unset.
pub(crate) fn time(at: Option<f64>) -> Option<f64> {
    at.filter(|at| *at > 0.0)
}

/// Replaces `-0.0`, the sum of an empty iterator, with `0.0`.
pub(crate) trait PositiveZero {
    fn positive_zero(self) -> Self;
}

impl PositiveZero for f64 {
    fn positive_zero(self) -> f64 {
        self + 0.0
    }
}

impl PositiveZero for Option<f64> {
    fn positive_zero(self) -> Option<f64> {
        self.map(f64::positive_zero)
    }
}

/// Implements [`Row::COLUMNS`], [`Row::value`] and [`Row::view`] from one `field: Variant = expression;` per field of a struct
/// in [`mesos_api::views`]. `Variant` is the [`Value`] variant by which the column is filtered and sorted.
///
/// Filtering and sorting evaluate only the columns that they need. The whole struct is built only for the rows of the page.
macro_rules! columns {
    (@field Number $value:expr) => { $crate::lists::value::PositiveZero::positive_zero($value) };
    (@field $kind:ident $value:expr) => { $value };
    ($row:ident => $($view:ident)::+ <$a:lifetime> { $($field:ident: $kind:ident = $value:expr;)+ }) => {
        const COLUMNS: &'static [&'static str] = &[$(stringify!($field)),+];

        fn value(&self, column: &str) -> $crate::lists::value::Value<$a> {
            use $crate::lists::value::Value;
            let $row = self;
            match column {
                $(stringify!($field) => Value::of(Value::$kind, $value),)+
                _ => Value::Absent,
            }
        }

        fn view(&self) -> impl serde::Serialize {
            let $row = self;
            $($view)::+ { $($field: columns!(@field $kind $value)),+ }
        }
    };
}
pub(crate) use columns;

/// A row of a list. Rows borrow from the snapshot, so building a list copies no data.
pub(crate) trait Row<'a>: Sized {
    const COLUMNS: &'static [&'static str];
    /// The column that uniquely identifies a row.
    const ID: &'static str = "id";
    /// The default sort column. A leading `-` means descending.
    const ORDER: &'static str;
    /// Columns that free-text words match by substring.
    const WORDS: &'static [&'static str] = &["id", "name", "host"];
    /// Low-cardinality columns from which filter terms are suggested. The first column not already in the
    /// filter is used.
    const FACETS: &'static [&'static str] = &[];
    const HAS_ATTRIBUTES: bool = false;
    /// The valid values of the `state` column; a filter with any other value is rejected. Empty allows any
    /// value.
    const STATE_NAMES: &'static [&'static str] = &[];

    fn value(&self, column: &str) -> Value<'a>;

    /// The row as it is sent to clients.
    fn view(&self) -> impl Serialize;

    /// An attribute of the row's agent.
    fn attribute(&self, _name: &str) -> Value<'a> {
        Value::Absent
    }
}

/// A row as a filter sees it.
pub(crate) struct Filtered<'r, R>(pub(crate) &'r R);

impl<'a, R: Row<'a>> Fields<'a> for Filtered<'_, R> {
    fn names(&self) -> &[&str] {
        R::WORDS
    }

    fn field(&self, name: &str) -> Option<Value<'a>> {
        R::COLUMNS.contains(&name).then(|| self.0.value(name))
    }

    fn attribute(&self, name: &str) -> Value<'a> {
        self.0.attribute(name)
    }
}
