//! What all agents have and use together.

use api::resources::{Name, Resources};

use super::Agent;

/// The resources that metrics and the web page show.
const NAMES: [Name; 4] = [Name::CPUS, Name::MEM, Name::DISK, Name::GPUS];

/// Thousandths of cpus, mem, disk and gpus: first those that are not revocable, then those that are.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sums {
    pub total: [[f64; 2]; 4],
    pub used: [[f64; 2]; 4],
}

impl Sums {
    pub(crate) fn of<'a>(agents: impl Iterator<Item = &'a Agent>) -> Sums {
        let (mut sums, names) = (Sums::default(), NAMES);
        let add = |sums: &mut [[f64; 2]; 4], resources: &Resources| {
            for entry in resources.iter() {
                if let (Some(n), Some(amount)) =
                    (names.iter().position(|it| it == entry.name()), entry.scalar())
                {
                    sums[n][usize::from(entry.is_revocable())] += amount.thousandths() as f64;
                }
            }
        };
        for agent in agents {
            add(&mut sums.total, &agent.total);
            agent.used.values().for_each(|used| add(&mut sums.used, used));
        }
        sums
    }
}

pub(crate) fn sum<'a>(many: impl IntoIterator<Item = &'a Resources>) -> Resources {
    let mut total = Resources::new();
    for resources in many {
        total += resources;
    }
    total
}
