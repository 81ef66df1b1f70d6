//! Semantic validation of a scenario, such as dangling names and tasks that fit on no agent.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use clap::Parser;
use mesos_api::resources::Quantities;
use mesos_master::Flags;
use toml::Spanned;

use super::{Agents, Jobs, Scenario};

/// The largest cluster that a master is known to handle.
const AGENTS_MAX: u64 = 100_000;

/// The master flags that affect a simulation. Other flags could open files or connections.
const FLAGS: [&str; 17] = [
    "agent_ping_timeout",
    "agent_removal_rate_limit",
    "agent_reregister_timeout",
    "allocation_interval",
    "allocation_policy",
    "fair_sharing_excluded_resource_names",
    "filter_gpu_resources",
    "framework_sorter",
    "headroom_scraps",
    "max_agent_ping_timeouts",
    "min_allocatable_resources",
    "offer_timeout",
    "preemption",
    "preemption_grace",
    "role_sorter",
    "roles",
    "user_sorter",
];

type Fault = (Range<usize>, String);

impl Scenario {
    pub(super) fn check(&self) -> Result<(), Fault> {
        self.check_agents()?;
        self.check_frameworks()?;
        for fault in &self.faults {
            let class = self.class(&fault.agents)?;
            if fault.count.get_ref() > class.count.get_ref() {
                let message =
                    format!("expected at most {}, the number of these agents", class.count.get_ref());
                return Err((fault.count.span(), message));
            }
        }
        if let Some(until) = &self.until
            && !self.frameworks.iter().any(|framework| framework.name.get_ref() == until.get_ref())
        {
            let message = format!("expected the name of a framework, found `{}`", until.get_ref());
            return Err((until.span(), message));
        }
        for (name, value) in &self.master {
            if !FLAGS.contains(&name.as_str()) {
                return Err((value.span(), format!("expected one of {}, found `{name}`", FLAGS.join(", "))));
            }
            let flag = flag(name, value.get_ref());
            if let Err(error) = Flags::try_parse_from(["master", &flag]) {
                let text = error.to_string();
                let first = text.lines().next().unwrap_or_default();
                let message = format!("expected a flag of `mesos master`: {}", first.replace("error: ", ""));
                return Err((value.span(), message));
            }
        }
        Ok(())
    }

    fn check_agents(&self) -> Result<(), Fault> {
        let mut names = BTreeSet::new();
        let mut n_agents = 0;
        for class in &self.agents {
            let name = class.name.get_ref();
            let may = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
            if name.is_empty() || name.len() > 100 || !name.chars().all(may) {
                let message =
                    format!("expected a name of letters, digits, `-` and `_` for host names, found `{name}`");
                return Err((class.name.span(), message));
            }
            if !names.insert(name) {
                return Err((class.name.span(), format!("expected another name: `{name}` is taken")));
            }
            n_agents += u64::from(*class.count.get_ref());
            if *class.count.get_ref() == 0 || n_agents > AGENTS_MAX {
                let message = format!("expected 1 to {AGENTS_MAX} agents together, found {n_agents}");
                return Err((class.count.span(), message));
            }
        }
        match self.agents.is_empty() {
            true => Err((0..0, "expected some [[agents]]: a cluster without any runs nothing".into())),
            false => Ok(()),
        }
    }

    fn check_frameworks(&self) -> Result<(), Fault> {
        let mut names = BTreeSet::new();
        let (mut weights, mut priorities, mut quotas) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for framework in &self.frameworks {
            let name = framework.name.get_ref();
            if !names.insert(name) {
                return Err((framework.name.span(), format!("expected another name: `{name}` is taken")));
            }
            if let Err(error) = mesos_api::roles::validate(framework.role()) {
                return Err((framework.name.span(), format!("expected the name of a role: {error}")));
            }
            if let Some(weight) = &framework.weight {
                let value = *weight.get_ref();
                if !value.is_finite() || value <= 0.0 {
                    return Err((weight.span(), format!("expected a weight above zero, found {value}")));
                }
                let other = weights.insert(framework.role(), value).filter(|other| *other != value);
                if let Some(other) = other {
                    let message = format!("expected {other}, the weight that this role already has");
                    return Err((weight.span(), message));
                }
            }
            if let Some(priority) = &framework.priority {
                let value = *priority.get_ref();
                if let Some(other) =
                    priorities.insert(framework.role(), value).filter(|other| *other != value)
                {
                    return Err((
                        priority.span(),
                        format!("expected {other}, the priority that this role already has"),
                    ));
                }
            }
            let quota = (&framework.guarantee, &framework.limit);
            if quota != (&None, &None)
                && quotas.insert(framework.role(), quota).is_some_and(|other| other != quota)
            {
                let message = "expected the `guarantee` and the `limit` that this role already has";
                return Err((framework.name.span(), message.to_owned()));
            }
            for quota in framework.guarantee.iter().chain(&framework.limit).map(|it| it.scalar_quantities()) {
                if let Some(name) = unknown_resource(&quota, &self.agents) {
                    let message = format!("expected a quota of resources that an agent has, found `{name}`");
                    return Err((framework.name.span(), message));
                }
            }
            framework.jobs.iter().try_for_each(|jobs| self.check_jobs(jobs))?;
        }
        Ok(())
    }

    fn check_jobs(&self, jobs: &Jobs) -> Result<(), Fault> {
        if let Some(class) = &jobs.prefers {
            self.class(class)?;
        }
        let only = jobs.agents.as_ref().map(|class| self.class(class)).transpose()?;
        let (slower, replicas) = (*jobs.slower.get_ref(), *jobs.replicas.get_ref());
        if !(1.0..=1e6).contains(&slower) {
            return Err((jobs.slower.span(), format!("expected a factor of 1 or more, found {slower}")));
        }
        if replicas > 0 && jobs.prefers.is_some() {
            let message = "expected `prefers` or `replicas`, not both: each says which agents are better";
            return Err((jobs.replicas.span(), message.into()));
        }
        let classes = only.map_or(&self.agents[..], std::slice::from_ref);
        let needs = jobs.resources.get_ref().scalar_quantities();
        if let Some(name) = unknown_resource(&needs, classes) {
            let message = format!("expected resources that an agent has, found `{name}`: {}", most(classes));
            return Err((jobs.resources.span(), message));
        }
        let fits = |class: &&Agents| class.resources.scalar_quantities().contains(&needs);
        let n_fit = |class: &Agents| {
            let total = class.resources.scalar_quantities();
            let per_agent =
                needs.iter().map(|(name, needed)| total.get(name).thousandths() / needed.thousandths());
            per_agent.min().unwrap_or(0) * u64::from(*class.count.get_ref())
        };
        if !classes.iter().any(|class| fits(&class)) {
            return Err((
                jobs.resources.span(),
                format!("expected tasks that fit on an agent: {}", most(classes)),
            ));
        }
        let at_once: u64 = classes.iter().map(n_fit).sum();
        let largest = match jobs.tasks {
            super::Draw::Constant(tasks) | super::Draw::Uniform(_, tasks) => tasks,
            _ => 0.0,
        };
        if jobs.together && largest > at_once as f64 {
            let message = format!("expected at most {at_once} tasks that run together: more do not fit");
            return Err((jobs.resources.span(), message));
        }
        Ok(())
    }

    fn class(&self, name: &Spanned<String>) -> Result<&Agents, Fault> {
        let found = self.agents.iter().find(|class| class.name.get_ref() == name.get_ref());
        found.ok_or_else(|| {
            let names: Vec<_> =
                self.agents.iter().map(|class| format!("`{}`", class.name.get_ref())).collect();
            let message =
                format!("expected a name of [[agents]], {}, found `{}`", names.join(" or "), name.get_ref());
            (name.span(), message)
        })
    }
}

fn unknown_resource<'a>(amounts: &'a Quantities, classes: &[Agents]) -> Option<&'a str> {
    let is_known =
        |name| classes.iter().any(|class| !class.resources.scalar_quantities().get(name).is_zero());
    amounts.iter().find(|(name, _)| !is_known(*name)).map(|(name, _)| name.as_str())
}

/// Describes the largest amount of each resource on any agent.
fn most(classes: &[Agents]) -> String {
    let mut most = Quantities::new();
    for class in classes {
        for (name, amount) in class.resources.scalar_quantities().iter() {
            most.set(name.clone(), most.get(name).max(amount));
        }
    }
    format!("the largest have {most}")
}

/// Formats a flag as `--name=value`.
pub(crate) fn flag(name: &str, value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => format!("--{name}={text}"),
        other => format!("--{name}={other}"),
    }
}
