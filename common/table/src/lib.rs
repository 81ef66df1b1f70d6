//! Reads text and tables as editors and spreadsheets save them, and writes tables that spreadsheets can open safely.

use csv::{ReaderBuilder, Writer};

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TableError {
    #[error("it is not text in UTF-8, or in UTF-16 with a byte order mark; save it as UTF-8")]
    NotText,
    #[error("it has no rows")]
    Empty,
    #[error(
        "line {line} has {found} cells, but the first row has {expected}. The first row must name the columns, with no title above it"
    )]
    Ragged { line: u64, found: usize, expected: usize },
    #[error("line {0} has a quote that is never closed")]
    OpenQuote(u64),
    #[error(transparent)]
    Csv(#[from] csv::Error),
}

/// Returns the text of a file without its byte order mark, and with `\n` for each kind of line end.
///
/// # Errors
/// [`TableError::NotText`].
pub fn decode(bytes: &[u8]) -> Result<String, TableError> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed || text.contains('\0') {
        return Err(TableError::NotText);
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// A row of a [`Table`].
#[derive(Debug, PartialEq)]
pub struct Row {
    /// Where it starts in the file, from 1.
    pub line: u64,
    /// One for each column.
    pub cells: Vec<String>,
}

/// CSV or TSV with a header, as in RFC 4180.
#[derive(Debug, PartialEq)]
pub struct Table {
    /// The names in the first row, without the spaces around them.
    pub columns: Vec<String>,
    /// The other rows, except for those whose cells are all blank.
    pub rows: Vec<Row>,
}

impl Table {
    /// Reads [decoded](decode) text. The separator is whichever of the comma, the semicolon and the tab divides the first row most often.
    /// Excel's line `sep=;` before that row is skipped.
    ///
    /// # Errors
    /// If there is no row, if a row has another number of cells than the first, or if a quote is not closed.
    pub fn parse(text: &str) -> Result<Table, TableError> {
        let text = without_separator_hint(text);
        let n_columns =
            |separator: &u8| rows(text, *separator).flatten().next().map_or(0, |row| row.cells.len());
        // The last of equals wins, so a single column may have commas and semicolons in its cells.
        let separator = (*b",;\t").into_iter().max_by_key(n_columns).unwrap_or(b',');
        let mut rows = rows(text, separator).collect::<Result<Vec<_>, _>>()?;
        let last = rows.last().ok_or(TableError::Empty)?;
        if ends_in_quotes(text, separator) {
            return Err(TableError::OpenQuote(last.line));
        }
        let columns = Vec::from_iter(rows.remove(0).cells.iter().map(|name| name.trim().to_owned()));
        if let Some(row) = rows.iter().find(|row| row.cells.len() != columns.len()) {
            return Err(TableError::Ragged {
                line: row.line,
                found: row.cells.len(),
                expected: columns.len(),
            });
        }
        Ok(Table { columns, rows })
    }
}

/// Keeps the line end, so that the rows keep their line numbers.
fn without_separator_hint(text: &str) -> &str {
    match text.strip_prefix("sep=").and_then(|rest| rest.strip_prefix([',', ';', '\t'])) {
        Some(rest) if rest.starts_with('\n') => rest,
        _ => text,
    }
}

fn rows(text: &str, separator: u8) -> impl Iterator<Item = Result<Row, csv::Error>> {
    let reader = ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(separator)
        .from_reader(text.as_bytes());
    let rows = reader.into_records().map(move |record| {
        let record = record?;
        // The position is that of the empty lines before the row.
        let (line, start) =
            record.position().map_or((0, 0), |position| (position.line(), position.byte() as usize));
        let n_empty = text.as_bytes()[start..].iter().take_while(|byte| **byte == b'\n').count();
        Ok(Row { line: line + n_empty as u64, cells: record.iter().map(str::to_owned).collect() })
    });
    rows.filter(
        |row| !matches!(row, Ok(Row { cells, .. }) if cells.iter().all(|cell| cell.trim().is_empty())),
    )
}

/// The reader would take all rows after an open quote for one cell. It then also swallows a row that is added at the end.
fn ends_in_quotes(text: &str, separator: u8) -> bool {
    let longer = format!("{text}\nend");
    rows(&longer, separator).flatten().last().is_none_or(|row| row.cells != ["end"])
}

/// Returns the rows as CSV. A cell that a spreadsheet would run as a formula begins with `'`, as OWASP's "CSV Injection" advises.
///
/// # Errors
/// If the rows differ in length.
pub fn to_csv(rows: impl IntoIterator<Item = Vec<String>>) -> Result<Vec<u8>, TableError> {
    let mut writer = Writer::from_writer(Vec::new());
    for row in rows {
        writer.write_record(row.into_iter().map(as_text))?;
    }
    Ok(writer.into_inner().map_err(|error| csv::Error::from(error.into_error()))?)
}

fn as_text(cell: String) -> String {
    let is_number = cell.parse::<f64>().is_ok_and(f64::is_finite);
    let is_formula = cell.starts_with(['\t', '\r']) || cell.trim_start().starts_with(['=', '+', '-', '@']);
    if is_formula && !is_number { format!("'{cell}") } else { cell }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cells(bytes: &[u8]) -> Result<String, TableError> {
        let table = Table::parse(&decode(bytes)?)?;
        let rows = table.rows.iter().map(|row| row.cells.join("|"));
        Ok(Vec::from_iter(std::iter::once(table.columns.join("|")).chain(rows)).join(" / "))
    }

    #[test]
    fn each_ordinary_form_gives_the_same_table() {
        let utf16 = Vec::from_iter("\u{feff}a\tb\r\n1\tx y\r\n".encode_utf16().flat_map(u16::to_le_bytes));
        for form in [
            &b"a,b\n1,x y"[..],
            b"\xef\xbb\xbfa,b\r\n\r\n1,\"x y\"\r\n,\r\n",
            b"\n a ; b\r1;x y\r",
            b"\"a\",\"b\"\n\"1\",\"x y\"\n",
            b"sep=;\r\na;b\r\n1;x y",
            &utf16,
        ] {
            assert_eq!(cells(form).unwrap(), "a|b / 1|x y", "{form:?}");
        }
        assert_eq!(cells(b"rate\n0,1\n").unwrap(), "rate / 0,1");
        assert_eq!(cells(b"a;b\n0,1;\"x;\n\"\"y\"\"\"\n").unwrap(), "a|b / 0,1|x;\n\"y\"");
    }

    #[test]
    fn no_row_is_dropped_in_silence() {
        assert!(matches!(
            cells(b"a,b\n1,2\n\n3\n"),
            Err(TableError::Ragged { line: 4, found: 1, expected: 2 })
        ));
        assert!(matches!(cells(b"a,b\n1,\"x\n2,y\n"), Err(TableError::OpenQuote(2))));
        assert!(matches!(cells(b"a\nGr\xf6\xdfe\n"), Err(TableError::NotText)));
        assert!(matches!(cells(b"\r\n"), Err(TableError::Empty)));
    }

    #[test]
    fn a_value_is_no_formula_and_a_number_stays_a_number() {
        let row = ["=1+1", "-1.5", "--flag", "@a", "a,b"].map(str::to_owned).to_vec();
        assert_eq!(to_csv([row]).unwrap(), b"'=1+1,-1.5,'--flag,'@a,\"a,b\"\n");
    }
}
