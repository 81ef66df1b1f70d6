//! Expands each entry with `copies` into that many entries.

use std::ops::Range;

use toml::Spanned;

use super::{Agents, Framework, Scenario};

/// More copies would not fit into a table or plot.
const COPIES_MAX: u32 = 1_000;

type Fault = (Range<usize>, String);

impl Scenario {
    pub(super) fn expand(&mut self) -> Result<(), Fault> {
        let agents = std::mem::take(&mut self.agents);
        for class in agents {
            let copy = |n| Agents { name: numbered(&class.name, n), copies: None, ..class.clone() };
            self.agents.extend(copies(&class, &class.copies, copy)?);
        }
        let frameworks = std::mem::take(&mut self.frameworks);
        for framework in frameworks {
            let copy = |n: u32| {
                let mut copy =
                    Framework { name: numbered(&framework.name, n), copies: None, ..framework.clone() };
                for name in
                    copy.jobs.iter_mut().flat_map(|jobs| [&mut jobs.agents, &mut jobs.prefers]).flatten()
                {
                    *name = Spanned::new(name.span(), name.get_ref().replace('#', &n.to_string()));
                }
                copy
            };
            self.frameworks.extend(copies(&framework, &framework.copies, copy)?);
        }
        Ok(())
    }
}

fn copies<T: Clone>(
    one: &T,
    copies: &Option<Spanned<u32>>,
    copy: impl Fn(u32) -> T,
) -> Result<Vec<T>, Fault> {
    match copies {
        None => Ok(vec![one.clone()]),
        Some(n) if (1..=COPIES_MAX).contains(n.get_ref()) => Ok((1..=*n.get_ref()).map(copy).collect()),
        Some(n) => Err((n.span(), format!("expected 1 to {COPIES_MAX} copies, found {}", n.get_ref()))),
    }
}

fn numbered(name: &Spanned<String>, n: u32) -> Spanned<String> {
    Spanned::new(name.span(), format!("{}-{n}", name.get_ref()))
}
