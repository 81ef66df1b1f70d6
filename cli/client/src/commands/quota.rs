//! `mesos admin quota`: shows and sets the guarantees and limits of roles.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::bail;
use clap::{Args, Subcommand};
use mesos_api::error::ErrorCode;
use mesos_api::v1::master::call;
use mesos_api::v1::quota::QuotaConfig;
use mesos_api::v1::value::Scalar;
use mesos_api::views::RoleRow;
use serde_json::{Value, json};

use crate::change::{ChangeFlags, resources};
use crate::client::Client;
use crate::error::CommandError;
use crate::lists::{List, ListFlags, Object, column, fields, text};
use crate::output::{number, outln, shell_word};

static QUOTAS: List = List {
    columns: &[
        column("ROLE", |row| text(row, "role")),
        column("GUARANTEED", |row| shown(row.get("guaranteed"))),
        column("LIMIT", |row| shown(row.get("limits"))),
        column("HELD", |row| shown(row.get("held"))),
    ],
    ..List::of("quotas", &["role"])
};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos admin quota set eng --guarantee 'cpus:100;mem:200000' --limit cpus:200
  mesos admin quota set eng --limit cpus:300       other resources keep their values
  mesos admin quota remove eng")]
pub(crate) struct QuotaFlags {
    #[command(subcommand)]
    change: Option<QuotaCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum QuotaCommand {
    /// Set a role's guarantees and limits. Resources that are not named keep their values.
    Set {
        role: String,
        /// Resources guaranteed to the role.
        #[arg(long = "guarantee", value_name = "RESOURCES")]
        guarantee: Option<String>,
        /// Maximum resources the role may consume.
        #[arg(long = "limit", value_name = "RESOURCES")]
        limit: Option<String>,
        /// Apply even if the team or a resource is unknown, the guarantee exceeds cluster capacity, or the role already exceeds the limit.
        #[arg(long = "force")]
        force: bool,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Remove all guarantees and limits of a role.
    Remove {
        role: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

type Amounts = BTreeMap<String, Scalar>;

pub(crate) fn run(flags: QuotaFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => flags.list.print(&QUOTAS, rows)?,
        Some(QuotaCommand::Set { role, guarantee, limit, force, flags }) => {
            if guarantee.is_none() && limit.is_none() {
                let why = "nothing to set: pass --guarantee, --limit, or both".to_owned();
                bail!(CommandError::Usage(why));
            }
            let client = flags.client()?;
            let old = quotas(&client)?.into_iter().find(|it| it.role == role);
            let mut quota = old.unwrap_or_else(|| QuotaConfig { role, ..QuotaConfig::default() });
            let before = quota.clone();
            let mut changes = Vec::new();
            for (what, text, amounts) in
                [("guarantee", guarantee, &mut quota.guarantees), ("limit", limit, &mut quota.limits)]
            {
                let Some(text) = text else { continue };
                let given = parse(&text)?;
                let changed = given.into_iter().map(|(name, value)| {
                    let old = amounts.insert(name.clone(), Scalar { value });
                    let old = old.map_or("–".to_owned(), |old| number(old.value));
                    format!("{name} {old} → {}", number(value))
                });
                changes.push(format!("{what} {}", changed.collect::<Vec<_>>().join(", ")));
            }
            let held = shown(held(&client)?.get(&quota.role));
            let plan = format!("{}: {}. In use: {held}", quota.role, changes.join("; "));
            flags.confirm(&plan, false)?;
            let update = call::UpdateQuota { force: Some(force), quota_configs: vec![quota.clone()] };
            client.call_with_hint(update, |code| {
                (code == ErrorCode::QuotaNeedsForce).then(|| "Add --force to apply it anyway".to_owned())
            })?;
            outln!("{plan}\nTo undo: {}", undo(&before, &quota));
        }
        Some(QuotaCommand::Remove { role, flags }) => {
            let client = flags.client()?;
            let before = quotas(&client)?.into_iter().find(|it| it.role == role);
            if before.is_none() && flags.dry_run {
                bail!(CommandError::Conflict(format!("{role} has no quota")));
            }
            flags.confirm(&format!("{role}: all guarantees and limits will be removed"), false)?;
            client.call(call::RemoveQuota { role: role.clone() })?;
            outln!("{role}: no quota");
            if let Some(before) = before {
                outln!("To undo: {}", undo(&before, &QuotaConfig::default()));
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Parses `cpus:8;gpus:0`. `Resources` drops zero amounts, but 0 is a valid limit.
fn parse(text: &str) -> anyhow::Result<BTreeMap<String, f64>> {
    let (mut amounts, mut others) = (BTreeMap::new(), Vec::new());
    for part in text.split(';') {
        match part.trim().strip_suffix(":0") {
            Some(name) => amounts.extend([(name.to_owned(), 0.0)]),
            None => others.push(part),
        }
    }
    if !others.is_empty() {
        let others = resources(&others.join(";"))?;
        if let Some(other) = others.to_messages().iter().find(|it| it.scalar.is_none()) {
            bail!(CommandError::Usage(format!(
                "a quota takes only scalar resources, and `{}` is not one",
                other.name
            )));
        }
        let others = others.scalar_quantities();
        amounts.extend(others.iter().map(|(name, amount)| (name.to_string(), amount.to_f64())));
    }
    Ok(amounts)
}

/// Returns the command that restores the quota `before`.
fn undo(before: &QuotaConfig, now: &QuotaConfig) -> String {
    let role = shell_word(&before.role);
    let (mut flags, mut has_new_names) = (String::new(), false);
    for (flag, before, now) in
        [("guarantee", &before.guarantees, &now.guarantees), ("limit", &before.limits, &now.limits)]
    {
        has_new_names |= now.keys().any(|name| !before.contains_key(name));
        let amounts: Vec<_> = before.iter().map(|(name, it)| format!("{name}:{}", it.value)).collect();
        if !amounts.is_empty() {
            flags.push_str(&format!(" --{flag} {}", shell_word(&amounts.join(";"))));
        }
    }
    match (flags.is_empty(), has_new_names) {
        (true, _) => format!("mesos admin quota remove {role}"),
        // `set` cannot drop a resource, so remove the quota first.
        (false, true) => format!("mesos admin quota remove {role} && mesos admin quota set {role}{flags}"),
        (false, false) => format!("mesos admin quota set {role}{flags}"),
    }
}

fn quotas(client: &Client) -> anyhow::Result<Vec<QuotaConfig>> {
    Ok(client.ask(call::Type::GetQuota)?.get_quota.unwrap_or_default().status.configs)
}

fn rows(client: &Client) -> anyhow::Result<Vec<Object>> {
    let held = held(client)?;
    let amounts =
        |all: &Amounts| Object::from_iter(all.iter().map(|(name, it)| (name.clone(), it.value.into())));
    let row = |it: QuotaConfig| {
        fields(
            &json!({ "role": it.role, "guaranteed": amounts(&it.guarantees), "limits": amounts(&it.limits), "held": held.get(&it.role) }),
        )
    };
    Ok(quotas(client)?.into_iter().map(row).collect())
}

/// Returns the resources allocated or offered to each role.
fn held(client: &Client) -> anyhow::Result<BTreeMap<String, Value>> {
    Ok(client
        .rows::<RoleRow<'_>>("roles", "")?
        .into_iter()
        .map(|it| (it.name.into_owned(), json!(it.held)))
        .collect())
}

/// `cpus:100; mem:200,000`
fn shown(amounts: Option<&Value>) -> String {
    let all = amounts.and_then(Value::as_object).into_iter().flatten();
    let all = all.map(|(name, amount)| format!("{name}:{}", number(amount.as_f64().unwrap_or_default())));
    let all = all.collect::<Vec<_>>().join("; ");
    if all.is_empty() { "–".to_owned() } else { all }
}
