//! `sshare`: the recent usage by which the users of a team take turns. Here an account is a role.

use mesos_batch_api::UserUsage;

use crate::getopt::{Flag, Syntax, set};
use crate::table::{Style, Table, name_and_width};
use crate::values::list;
use crate::{UsageError, ValueError};

/// A user, and the other users of its role.
struct Share<'a> {
    own: &'a UserUsage,
    /// The fraction of the role that each user is entitled to.
    entitled: f64,
    /// The user's largest fraction of the role's CPU or GPU time.
    used: f64,
}

/// A name, a width, and the function that computes the value.
type Field = (&'static str, i16, fn(&Share) -> String);

const FIELDS: [Field; 7] = [
    ("Account", -20, |it| it.own.role.replace('*', "")),
    ("User", 10, |it| it.own.user.clone()),
    ("RawShares", 10, |_| "1".to_owned()),
    ("NormShares", 11, |it| format!("{:.6}", it.entitled)),
    ("RawUsage", 11, |it| format!("{:.0}", it.own.cpu_secs)),
    ("EffectvUsage", 13, |it| format!("{:.6}", it.used)),
    // The factor of Slurm's classic algorithm, which orders users as the queue does.
    ("FairShare", 10, |it| format!("{:.6}", (-it.used / it.entitled).exp2())),
];

#[rustfmt::skip]
const SYNTAX: Syntax<Sshare> = Syntax {
    usage: "sshare [OPTIONS]\n\nLists your usage in each team, with a half-life of 7 days.",
    flags: &[&[
        Flag("-a --all", "all users that you may see", |o, _| set(&mut o.is_for_all_users, true)),
        Flag("-u --users=USERS", "only these users", |o, v| set(&mut o.users, list(v)?)),
        Flag("-A --accounts=TEAMS", "only these teams", |o, v| set(&mut o.roles, list(v)?)),
        Flag("-n --noheader", "omit the header", |o, _| set(&mut o.table.omits_header, true)),
        Flag("-P --parsable2", "separate fields by |", |o, _| set(&mut o.table.style, Style::Separated)),
        Flag("-p --parsable", "end each field with |", |o, _| set(&mut o.table.style, Style::Terminated)),
        Flag("-o --format=FIELDS", "fields, as in User,FairShare", |o, v| set(&mut o.fields, fields(v)?)),
    ]],
    ignored: &["-U --Users", "-l --long", "-v --verbose"],
    unsupported: "--json, -m --partition, --yaml",
    permutes: true,
};

/// A parsed `sshare` command.
#[derive(Default)]
pub struct Sshare {
    is_for_all_users: bool,
    users: Vec<String>,
    roles: Vec<String>,
    fields: Vec<Field>,
    table: Table,
}

impl Sshare {
    /// Parses the arguments after the command's name.
    ///
    /// # Errors
    /// If an option or a field is unknown, or asks for help.
    pub fn parse(args: &[String]) -> Result<Sshare, UsageError> {
        let mut command = Sshare { fields: FIELDS.into(), ..Sshare::default() };
        SYNTAX.parse_options(&mut command, args).map(|()| command)
    }

    /// Returns the command's output. `usage` is sorted by role.
    pub fn render(&self, usage: &[UserUsage]) -> String {
        let mut text = self.table.header(self.fields.iter().map(|it| (it.0, it.1)));
        for role in usage.chunk_by(|a, b| a.role == b.role) {
            for own in role.iter().filter(|it| self.is_wanted(it)) {
                let fraction = |secs: fn(&UserUsage) -> f64| {
                    secs(own) / role.iter().map(secs).sum::<f64>().max(f64::MIN_POSITIVE)
                };
                let used = fraction(|it| it.cpu_secs).max(fraction(|it| it.gpu_secs));
                let share = Share { own, entitled: 1.0 / role.len() as f64, used };
                text += &self.table.line(self.fields.iter().map(|it| (it.2(&share), it.1)));
            }
        }
        text
    }

    fn is_wanted(&self, usage: &UserUsage) -> bool {
        let is_user = if self.users.is_empty() {
            self.is_for_all_users || usage.is_own
        } else {
            self.users.contains(&usage.user)
        };
        is_user && (self.roles.is_empty() || self.roles.contains(&usage.role))
    }
}

fn fields(text: &str) -> Result<Vec<Field>, ValueError> {
    let field = |item: &String| {
        let (name, width) = name_and_width(item)?;
        let unknown = || ValueError::Field { name: name.to_owned(), known: FIELDS.map(|it| it.0).join(" ") };
        let field = FIELDS.into_iter().find(|it| it.0.eq_ignore_ascii_case(name)).ok_or_else(unknown)?;
        Ok((field.0, width.unwrap_or(field.1), field.2))
    };
    list(text)?.iter().map(field).collect()
}
