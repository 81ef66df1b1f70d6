//! `sacctmgr`, as far as tools use it to validate an account.
//!
//! An account is only a label here, and every name is valid. The command therefore lists just `SBATCH_ACCOUNT`, if it is
//! set. Given an empty list, Snakemake accepts any account.

use crate::getopt::{Flag, Syntax, set};
use crate::table::{Style, Table, name_and_width};
use crate::values::list;
use crate::{Environment, UsageError, ValueError};

#[rustfmt::skip]
const SACCTMGR: Syntax<Report> = Syntax {
    usage: "sacctmgr [OPTIONS] list user|account|association [NAME] [format=FIELDS]\n\nLists $SBATCH_ACCOUNT. Jobs may name any account.",
    flags: &[&[
        Flag("-n --noheader", "omit the header", |o, _| set(&mut o.table.omits_header, true)),
        Flag("-P --parsable2", "separate fields by |", |o, _| set(&mut o.table.style, Style::Separated)),
        Flag("-p --parsable", "end each field with |", |o, _| set(&mut o.table.style, Style::Terminated)),
        Flag("-o --format=FIELDS", "Account, DefaultAccount or User", |o, v| set(&mut o.format, Some(v.into()))),
    ]],
    ignored: &["-s --associations", "-i --immediate", "-Q --quiet", "-r --readonly"],
    unsupported: "--json, --yaml",
    permutes: true,
};

#[derive(Default)]
struct Report {
    table: Table,
    format: Option<String>,
}

/// Returns the output of `sacctmgr` for the calling `user`.
///
/// # Errors
/// If the command would change anything, or lists anything but users and accounts.
pub fn sacctmgr(args: &[String], env: &Environment, user: &str) -> Result<String, UsageError> {
    let mut report = Report::default();
    let words: Vec<_> = SACCTMGR.parse(&mut report, args)?.iter().map(|it| it.to_ascii_lowercase()).collect();
    let [verb, entity, conditions @ ..] = &words[..] else {
        return Err(UsageError::Incomplete("expected a command such as `list user`"));
    };
    let is_listable = ["users", "accounts", "associations"].iter().any(|it| it.starts_with(entity));
    if !matches!(verb.as_str(), "list" | "show") || !is_listable {
        return Err(UsageError::Unsupported(format!("sacctmgr {verb} {entity}")));
    }
    report.format =
        conditions.iter().find_map(|it| it.strip_prefix("format=")).map(str::to_owned).or(report.format);
    report.render(env, user)
}

impl Report {
    fn render(&self, env: &Environment, user: &str) -> Result<String, UsageError> {
        let format = self.format.as_deref().unwrap_or("Account,User");
        let columns = columns(format).map_err(|it| UsageError::invalid("format", format, it))?;
        let mut text = self.table.header(columns.iter().copied());
        if let Some(account) = env.get("SBATCH_ACCOUNT") {
            let value = |name| if name == "User" { user } else { account }.to_owned();
            text += &self.table.line(columns.iter().map(|(name, width)| (value(*name), *width)));
        }
        Ok(text)
    }
}

fn columns(format: &str) -> Result<Vec<(&'static str, i16)>, ValueError> {
    let names = ["Account", "DefaultAccount", "User"];
    let column = |item: &String| {
        let (name, width) = name_and_width(item)?;
        let known = names.into_iter().find(|it| it.eq_ignore_ascii_case(name));
        Ok((
            known.ok_or_else(|| ValueError::Field { name: name.to_owned(), known: names.join(" ") })?,
            width.unwrap_or(10),
        ))
    };
    list(format)?.iter().map(column).collect()
}
