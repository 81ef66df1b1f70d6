//! Maps between hostnames and simulated agents.

use crate::scenario::Scenario;

/// An agent: the index of its class, and its cluster-wide number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Host {
    pub(super) class: usize,
    pub(super) number: u32,
}

/// The cluster's hostnames, which have the form `CLASS-N`.
#[derive(Clone, Debug)]
pub(super) struct Hosts {
    /// The name of each class, with the number of its first agent.
    classes: Vec<(String, u32)>,
    pub(super) n_hosts: u32,
}

impl Hosts {
    pub(super) fn new(scenario: &Scenario) -> Hosts {
        let mut n_hosts = 0;
        let mut class = |class: &crate::scenario::Agents| {
            let first = n_hosts;
            n_hosts += class.count.get_ref();
            (class.name.get_ref().clone(), first)
        };
        let classes = scenario.agents.iter().map(&mut class).collect();
        Hosts { classes, n_hosts }
    }

    pub(super) fn name(&self, class: usize, nth: u32) -> String {
        format!("{}-{nth}", self.classes[class].0)
    }

    pub(super) fn class(&self, name: &str) -> Option<usize> {
        self.classes.iter().position(|(class, _)| class == name)
    }

    pub(super) fn find(&self, hostname: &str) -> Option<Host> {
        let (name, nth) = hostname.rsplit_once('-')?;
        let class = self.class(name)?;
        Some(Host { class, number: self.classes[class].1 + nth.parse::<u32>().ok()? })
    }
}
