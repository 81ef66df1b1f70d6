//! Names the faults of a run, so that another run can leave some of them out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// One injected fault: a lost or duplicated message, a crash, a stop, a cut, a reset or a flapping link.
///
/// It is identified by what happens, not by when, so that it means the same in a run without some earlier faults.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fault {
    what: String,
    /// Counts the opportunities for the same fault, from 1.
    occurrence: u32,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.occurrence {
            1 => f.write_str(&self.what),
            n => write!(f, "{} (occurrence {n})", self.what),
        }
    }
}

/// The faults of a run under [`check`](super::check).
#[derive(Default)]
pub(super) struct Faults {
    /// If set, exactly these faults are injected.
    pub(super) only: Option<BTreeSet<Fault>>,
    pub(super) injected: Vec<Fault>,
    n_opportunities: BTreeMap<String, u32>,
}

impl Faults {
    pub(super) fn new(only: Option<BTreeSet<Fault>>) -> Faults {
        Faults { only, ..Faults::default() }
    }
}

impl super::world::State {
    /// Returns whether to inject a fault. `is_chosen` is the decision of the scenario or of the random generator.
    pub(super) fn injects(&mut self, is_chosen: bool, what: fmt::Arguments<'_>) -> bool {
        let Some(faults) = &mut self.faults else { return is_chosen };
        let what = what.to_string();
        let n = faults.n_opportunities.entry(what.clone()).or_default();
        *n += 1;
        let fault = Fault { what, occurrence: *n };
        let injects = faults.only.as_ref().map_or(is_chosen, |only| only.contains(&fault));
        if injects {
            faults.injected.push(fault);
        }
        injects
    }
}
