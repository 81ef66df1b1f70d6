//! Whether the cluster would survive its next failure: the faults of each master, and notices of what will matter later.

use mesos_api::problems::Condition;
use mesos_api::views::ProblemRow;
use mesos_auth::directory::accounts::TokenKind;

use super::{Kind, PER_KIND_MAX, Problem, ViewSnapshot, counted};
use crate::Fault;
use crate::self_check::EXPIRY_NOTICE_SECS;

/// The kinds that do not make the cluster unhealthy.
pub(super) const NOTICES: [Kind; 5] = [
    Kind::Workload(Condition::AtRisk),
    Kind::AgentDefect,
    Kind::EvenMasters,
    Kind::NoBackups,
    Kind::Expiring,
];
/// Seconds for which the keys of the masters may differ during a rotation.
const ROTATION_SECS: f64 = 5.0;

fn problem(kind: Kind, what: String, detail: &str, command: &str) -> Problem {
    Problem {
        key: what.clone(),
        state: if NOTICES.contains(&kind) { ProblemRow::NOTICE } else { "warning" },
        what,
        detail: detail.to_owned(),
        link: "#/masters".to_owned(),
        see: "Masters",
        command: command.to_owned(),
        ..Problem::new(kind)
    }
}

/// Reports the faults that matter on a standby too.
pub(super) fn master_faults(seen: &ViewSnapshot) -> Vec<Problem> {
    let describe = |(master, fault, why): (String, &Fault, &String)| {
        let of = |kind, what| problem(kind, what, why, "mesos admin masters");
        Some(match fault {
            Fault::Disk => of(Kind::MasterDiskFull, format!("The disk of master {master} is full")),
            Fault::Log => of(Kind::MasterLog, format!("The log of master {master} is corrupt")),
            Fault::Settings => {
                of(Kind::MasterSettings, format!("Master {master} may not restart with its settings"))
            }
            Fault::Keys => Problem {
                min_age_secs: ROTATION_SECS,
                ..of(Kind::MasterKeys, format!("The keys of master {master} are wrong"))
            },
            Fault::Extension(name) => Problem {
                key: format!("extension {name} {master}"),
                detail: format!("{name} {why}"),
                ..of(Kind::ExtensionFailing, format!("An extension keeps failing on master {master}"))
            },
            _ => return None,
        })
    };
    seen.snapshot.faults.all(&seen.snapshot.info).filter_map(describe).collect()
}

pub(super) fn notices(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let n_voters = seen.masters.iter().filter(|it| it.voter).count();
    let even = (n_voters > 0 && n_voters.is_multiple_of(2)).then(|| {
        let detail = format!("{n_voters} masters tolerate no more failures than {}", n_voters - 1);
        problem(Kind::EvenMasters, "The number of masters is even".to_owned(), &detail, "mesos admin masters")
    });
    let of_leader = [
        (Fault::NoBackups, Kind::NoBackups, "No backups are scheduled", "mesos admin masters backup --help"),
        (
            Fault::CaExpiry,
            Kind::Expiring,
            "The cluster's CA expires soon",
            "mesos admin nodes rotate-keys --help",
        ),
    ];
    let of_leader = of_leader.into_iter().filter_map(|(fault, kind, what, command)| {
        Some(problem(kind, what.to_owned(), seen.snapshot.faults.own.get(&fault)?, command))
    });
    even.into_iter().chain(of_leader).chain(expiring_tokens(seen).take(PER_KIND_MAX))
}

/// Only for cluster admins, because clients with equal permissions share a view. A token that was issued for no more than the
/// notice period is meant to end soon.
fn expiring_tokens(seen: &ViewSnapshot) -> impl Iterator<Item = Problem> {
    let directory = seen.snapshot.directory.iter().filter(|_| !seen.snapshot.permissions.are_limited());
    directory.flat_map(|it| &it.tokens).filter_map(|(id, token)| {
        let secs_left =
            token.expires_at.checked_sub(seen.now as u64).filter(|it| *it < EXPIRY_NOTICE_SECS)?;
        let is_lasting = token.expires_at.saturating_sub(token.created_at) > EXPIRY_NOTICE_SECS;
        (is_lasting && token.kind() == TokenKind::Api).then(|| {
            let what = format!("The token {id} of {} expires soon", token.account);
            let detail = format!("within {}", counted(secs_left.div_ceil(86_400) as usize, "day"));
            problem(Kind::Expiring, what, &detail, "mesos admin accounts tokens")
        })
    })
}
