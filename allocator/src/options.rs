//! Allocator options and per-framework options.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mesos_api::resources::{Name, Quantities, Scalar};

use crate::constraints::Constraints;
use crate::policy::SharedPolicy;
use crate::sorter::SorterKind;

/// Allocator options, fixed at startup.
#[derive(Clone, Debug)]
pub struct Options {
    /// The time from the end of one full cycle to the start of the next. Also the minimum duration of an
    /// offer filter.
    pub allocation_interval: Duration,
    /// Sets of minimum amounts, at least one of which an offer must satisfy. If empty, any nonempty offer is
    /// made.
    pub min_allocatable_resources: Vec<Quantities>,
    /// Resources that do not count towards a share.
    pub fair_sharing_excluded_resource_names: BTreeSet<String>,
    /// Offer agents with `gpus` only to frameworks with GPU_RESOURCES.
    pub filter_gpu_resources: bool,
    /// The sorter that orders roles, and frameworks within a role.
    pub sorter: SorterKind,
    /// `None` stands for [`StrictPriority`](crate::StrictPriority). The random sorter uses no policy.
    pub policy: Option<SharedPolicy>,
    /// The region of the master. Agents in another region are offered only to frameworks with REGION_AWARE.
    pub region: Option<String>,
    /// Offer the remainder even if the quota headroom took all cpus or all mem. If false, only frameworks
    /// that set their own minimum amounts get such offers.
    pub headroom_scraps: bool,
    /// After a master failover with quotas set, the fraction of known agents that must reregister before
    /// allocation resumes.
    pub agent_recovery_factor: f64,
    /// The maximum time to wait for `agent_recovery_factor` to be reached.
    pub recovery_timeout: Duration,
}

/// Per-framework allocator options.
#[derive(Clone, Debug, Default)]
pub struct FrameworkOptions {
    /// Roles in which the framework gets no offers until it revives them.
    pub suppressed_roles: BTreeSet<String>,
    /// Restricts the agents that the framework is offered.
    pub constraints: Arc<Constraints>,
}

impl Default for Options {
    fn default() -> Options {
        let least =
            |name: &str, thousandths| Quantities::from_iter([(name, Scalar::from_thousandths(thousandths))]);
        Options {
            allocation_interval: Duration::from_secs(1),
            min_allocatable_resources: vec![least("cpus", 10), least("mem", 32_000)],
            fair_sharing_excluded_resource_names: BTreeSet::new(),
            filter_gpu_resources: true,
            sorter: SorterKind::Drf,
            policy: None,
            region: None,
            headroom_scraps: false,
            agent_recovery_factor: 0.8,
            recovery_timeout: Duration::from_secs(75),
        }
    }
}

/// An error parsing `--min_allocatable_resources`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The error messages document the variants.
pub enum MinAllocatableError {
    #[error("`{0}` is not of the form `name:amount`, as in `cpus:0.01|mem:32`")]
    Form(String),
    #[error("`{amount}` is not an amount of `{name}`: write a number such as 0.01 or 32")]
    Amount { name: String, amount: String },
}

/// Parses minimum amounts such as `cpus:0.01|mem:32`.
///
/// `|` separates alternative sets, and `;` separates the amounts within a set, all of which must be reached.
/// An empty string yields no sets.
///
/// # Errors
///
/// Fails if an item is not of the form `name:amount`, or if the amount is not a valid scalar.
pub fn parse_min_allocatable_resources(text: &str) -> Result<Vec<Quantities>, MinAllocatableError> {
    let items = |joined: &str, by: char| -> Vec<String> {
        joined.split(by).map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    };
    items(text, '|')
        .iter()
        .map(|set| {
            items(set, ';')
                .iter()
                .map(|item| {
                    let (name, amount) = item
                        .split_once(':')
                        .map(|(name, amount)| (name.trim(), amount.trim()))
                        .filter(|(name, _)| !name.is_empty())
                        .ok_or_else(|| MinAllocatableError::Form(item.clone()))?;
                    let scalar = amount.parse::<Scalar>().map_err(|_| MinAllocatableError::Amount {
                        name: name.to_owned(),
                        amount: amount.to_owned(),
                    })?;
                    Ok((Name::from(name), scalar))
                })
                .collect::<Result<Vec<_>, _>>()
                .map(Quantities::from_iter)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &str) {
        let shown = match parse_min_allocatable_resources(text) {
            Ok(sets) => sets.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or "),
            Err(error) => error.to_string(),
        };
        assert_eq!(shown, expected, "{text}");
    }

    #[test]
    fn sets_are_alternatives_and_their_amounts_go_together() {
        check("cpus:0.01|mem:32", "cpus:0.01 or mem:32");
        check("cpus:1; mem:32 | disk:5", "cpus:1; mem:32 or disk:5");
        check("", "");
    }

    #[test]
    fn errors_name_the_item() {
        check("cpus", "`cpus` is not of the form `name:amount`, as in `cpus:0.01|mem:32`");
        check("cpus:1|mem:x", "`x` is not an amount of `mem`: write a number such as 0.01 or 32");
    }

    #[test]
    fn the_default_is_what_the_flag_defaults_to() {
        let parsed = parse_min_allocatable_resources("cpus:0.01|mem:32").unwrap();
        assert_eq!(Options::default().min_allocatable_resources, parsed);
    }
}
