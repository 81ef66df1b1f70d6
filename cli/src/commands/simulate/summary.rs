//! `mesos simulate --summary`: the quantities of the Mesos paper, averaged over seeds.

use mesos_simulate::{FrameworkOutcome, Outcome, mean};

use super::bound;
use crate::output::Rows;

/// Returns a row for each framework, and one for all frameworks together. Runs that differ only in their seed share rows.
pub(super) fn table(outcomes: &[(String, Outcome)]) -> String {
    let mut groups: Vec<(String, Vec<&FrameworkOutcome>)> = Vec::new();
    for (label, outcome) in outcomes {
        let label = label.split(' ').filter(|it| !it.starts_with("seed=")).collect::<Vec<_>>().join(" ");
        match groups.iter_mut().find(|(known, _)| *known == label) {
            Some((_, all)) => all.extend(&outcome.frameworks),
            None => groups.push((label, outcome.frameworks.iter().collect())),
        }
    }
    let mut rows = Vec::new();
    for (label, all) in &groups {
        // The names repeat with each seed.
        let is_new =
            |(n, it): &(usize, &&FrameworkOutcome)| all[..*n].iter().all(|other| other.name != it.name);
        for (_, first) in all.iter().enumerate().take_while(is_new) {
            let runs: Vec<_> = all.iter().copied().filter(|it| it.name == first.name).collect();
            rows.push(row(label, &first.name, &runs));
        }
        rows.push(row(label, "(all)", all));
    }
    let has_labels = groups.iter().any(|(label, _)| !label.is_empty());
    let skipped = usize::from(!has_labels);
    let heads = ["RUN", "FRAMEWORK", "RAMP-UP", "JOB TIME", "UTILIZATION", "PREFERRED"];
    let heads = heads.into_iter().enumerate().skip(skipped).map(|(n, head)| (head, n > 1)).collect();
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row[skipped..].to_vec()).collect();
    Rows::new(heads, true).lines(&rows)
}

fn row(label: &str, name: &str, runs: &[&FrameworkOutcome]) -> [String; 6] {
    let seconds =
        |all: Vec<f64>| if all.is_empty() { "-".to_owned() } else { format!("{:.1} s", mean(&all)) };
    let incomplete: Vec<_> = runs.iter().flat_map(|it| &it.incomplete).copied().collect();
    let jobs = runs.iter().flat_map(|it| &it.completions).chain(&incomplete).copied().collect();
    let n_finished: u64 = runs.iter().map(|it| it.n_finished).sum();
    // Both fractions are measured on finished tasks.
    let percent = |part: f64| if n_finished == 0 { "-".to_owned() } else { format!("{:.1} %", part * 100.0) };
    let working: Vec<_> = runs.iter().filter(|it| it.n_finished > 0).map(|it| it.working).collect();
    [
        label.to_owned(),
        name.to_owned(),
        seconds(runs.iter().filter_map(|it| it.ramp_up).collect()),
        format!("{}{}", bound(&incomplete), seconds(jobs)),
        percent(mean(&working)),
        percent(runs.iter().map(|it| it.n_better).sum::<u64>() as f64 / n_finished as f64),
    ]
}
