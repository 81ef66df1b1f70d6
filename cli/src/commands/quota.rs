//! `mesos quota`: what roles are guaranteed, and their limits.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{ArgAction, Args, Subcommand};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{ChangeFlags, resources, reworded};
use crate::client::{Client, ClusterFlags, path};
use crate::commands::look::lists::{FormFlags, List, Object, column, print_all, text};
use crate::output::{number, shell_word};
use crate::refusal::Refusal;

static QUOTAS: List = List {
    view: "quotas",
    name: "role",
    key: &["role"],
    called: &["role"],
    columns: &[
        column("ROLE", |row| text(row, "role")),
        column("GUARANTEED", |row| shown(row.get("guaranteed"))),
        column("LIMIT", |row| shown(row.get("limits"))),
        column("HELD", |row| shown(row.get("held"))),
    ],
};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Examples:
  mesos quota set eng --guarantee 'cpus:100;mem:200000' --limit cpus:200
  mesos quota set eng --limit cpus:300       what is not named stays
  mesos quota remove eng")]
pub(crate) struct QuotaFlags {
    #[command(subcommand)]
    change: Option<Change>,
    #[command(flatten)]
    form: FormFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum Change {
    /// Set guarantees and limits of a role. What is not named stays as it is.
    Set {
        role: String,
        /// What is kept free for it while it has less.
        #[arg(long = "guarantee", value_name = "RESOURCES")]
        guarantee: Option<String>,
        /// What it cannot exceed.
        #[arg(long = "limit", value_name = "RESOURCES")]
        limit: Option<String>,
        /// Also if the agents have less, or the role uses more.
        #[arg(long = "force", default_value_t = false, action = ArgAction::Set)]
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

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Amount {
    value: f64,
}

type Amounts = BTreeMap<String, Amount>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Quota {
    role: String,
    #[serde(default)]
    guarantees: Amounts,
    #[serde(default)]
    limits: Amounts,
}

pub(crate) fn run(flags: QuotaFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => {
            let client = flags.cluster.client()?;
            let held = held(&client)?;
            let row = |quota: Quota| {
                let amounts = |all: &Amounts| all.iter().map(|(name, it)| (name.clone(), it.value)).collect();
                let (guaranteed, limits): (BTreeMap<_, _>, BTreeMap<_, _>) =
                    (amounts(&quota.guarantees), amounts(&quota.limits));
                let held = held.get(&quota.role);
                let row =
                    json!({ "role": quota.role, "guaranteed": guaranteed, "limits": limits, "held": held });
                row.as_object().cloned().unwrap_or_default()
            };
            let rows: Vec<Object> = quotas(&client)?.into_iter().map(row).collect();
            print_all(&QUOTAS, &rows, &flags.form);
        }
        Some(Change::Set { role, guarantee, limit, force, flags }) => {
            if guarantee.is_none() && limit.is_none() {
                let why = "say what to set: --guarantee, --limit, or both".to_owned();
                return Err(Refusal::Usage(why).into());
            }
            let client = flags.client()?;
            let old = quotas(&client)?.into_iter().find(|it| it.role == role);
            let mut quota = old.unwrap_or_else(|| Quota { role, ..Quota::default() });
            let before = quota.clone();
            let mut changes = Vec::new();
            for (what, text, amounts) in
                [("guarantee", guarantee, &mut quota.guarantees), ("limit", limit, &mut quota.limits)]
            {
                let Some(text) = text else { continue };
                let changed = parse(&text)?.into_iter().map(|(name, value)| {
                    let old = amounts.insert(name.clone(), Amount { value });
                    let old = old.map_or("–".to_owned(), |old| number(old.value));
                    format!("{name} {old} → {}", number(value))
                });
                changes.push(format!("{what} {}", changed.collect::<Vec<_>>().join(", ")));
            }
            let held = shown(held(&client)?.get(&quota.role));
            let plan = format!("{}: {}. Held now: {held}", quota.role, changes.join("; "));
            flags.go_on(&plan, false)?;
            let part = json!({ "force": force, "quota_configs": [quota] });
            let set = client.call(&json!({ "type": "UPDATE_QUOTA", "update_quota": part }));
            // The API has a field where this command has a flag.
            set.map_err(|error| reworded(error, |why| why.replace("Set 'force'", "Add --force")))?;
            println!("{plan}\nBack with: {}", undo(&before, &quota));
        }
        Some(Change::Remove { role, flags }) => {
            let client = flags.client()?;
            let before = quotas(&client)?.into_iter().find(|it| it.role == role);
            if before.is_none() && flags.dry_run {
                return Err(Refusal::Conflict(format!("{role} has no quota")).into());
            }
            flags.go_on(&format!("{role}: no guarantee and no limit any more"), false)?;
            let part = json!({ "role": role });
            client.call(&json!({ "type": "REMOVE_QUOTA", "remove_quota": part }))?;
            println!("{role}: no quota");
            if let Some(before) = before {
                println!("Back with: {}", undo(&before, &Quota::default()));
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Reads `cpus:8;gpus:0`. Resources leave out an amount of 0, but it is a limit.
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
            return Err(
                Refusal::Usage(format!("a quota has only amounts, and `{}` is not one", other.name)).into()
            );
        }
        let others = others.scalar_quantities();
        amounts.extend(others.iter().map(|(name, amount)| (name.to_string(), amount.to_f64())));
    }
    Ok(amounts)
}

/// The command that restores a quota.
fn undo(before: &Quota, now: &Quota) -> String {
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
        (true, _) => format!("mesos quota remove {role}"),
        // `set` keeps what it does not name.
        (false, true) => format!("mesos quota remove {role} && mesos quota set {role}{flags}"),
        (false, false) => format!("mesos quota set {role}{flags}"),
    }
}

fn quotas(client: &Client) -> anyhow::Result<Vec<Quota>> {
    let mut said = client.ask(&json!({ "type": "GET_QUOTA" }))?;
    let configs = said["get_quota"]["status"]["configs"].take();
    Ok(if configs.is_null() { Vec::new() } else { serde_json::from_value(configs)? })
}

/// What each role has, with what it is offered.
fn held(client: &Client) -> anyhow::Result<BTreeMap<String, Value>> {
    #[derive(Deserialize)]
    struct Roles {
        rows: Vec<Role>,
    }
    #[derive(Deserialize)]
    struct Role {
        name: String,
        #[serde(default)]
        held: Value,
    }
    let roles: Roles = client.get_json(&path("/views/roles", &[("rows", "1000")]))?;
    Ok(roles.rows.into_iter().map(|role| (role.name, role.held)).collect())
}

/// `cpus:100; mem:200,000`
fn shown(amounts: Option<&Value>) -> String {
    let all = amounts.and_then(Value::as_object).into_iter().flatten();
    let all = all.map(|(name, amount)| format!("{name}:{}", number(amount.as_f64().unwrap_or_default())));
    let all = all.collect::<Vec<_>>().join("; ");
    if all.is_empty() { "–".to_owned() } else { all }
}
