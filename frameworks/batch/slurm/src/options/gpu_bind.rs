//! `--gpu-bind`: which of a step's GPUs on a node each rank sees. See srun(1).

use crate::ValueError::{self, Expected};
use crate::values::{list, number, positive};

/// A parsed `--gpu-bind`.
#[derive(Clone, Debug)]
pub struct GpuBind {
    /// As it was given. A job passes it on to its steps.
    pub text: String,
    binding: Binding,
}

#[derive(Clone, Debug)]
enum Binding {
    All,
    /// So many GPUs for each rank.
    PerTask(u32),
    /// So many ranks for each GPU.
    Single(u32),
    /// The GPU of each rank.
    Map(Vec<u32>),
}

impl GpuBind {
    /// What `--ntasks-per-gpu` implies.
    pub(super) fn single(n_tasks: u32) -> GpuBind {
        GpuBind { text: format!("single:{n_tasks}"), binding: Binding::Single(n_tasks) }
    }

    pub(super) fn parse(text: &str) -> Result<GpuBind, ValueError> {
        let value = text.strip_prefix("verbose,").unwrap_or(text);
        let binding = match value.split_once(':').unwrap_or((value, "")) {
            // The topology is unknown, so all GPUs are equally close.
            ("none" | "closest", "") => Binding::All,
            ("per_task", count) => Binding::PerTask(positive(count)?),
            ("single", count) => Binding::Single(positive(count)?),
            ("map_gpu", places) => {
                Binding::Map(list(places)?.iter().map(|it| number(it)).collect::<Result<_, _>>()?)
            }
            _ => return Err(Expected("none, closest, per_task:N, single:N or map_gpu:LIST")),
        };
        Ok(GpuBind { text: text.to_owned(), binding })
    }

    /// Returns the part of `gpus` that the node's rank number `local_rank` sees. Places wrap around.
    pub fn select(&self, gpus: &[u32], local_rank: u32) -> Vec<u32> {
        let (rank, n_gpus) = (local_rank as usize, gpus.len());
        let (first, count) = match &self.binding {
            Binding::All => (0, n_gpus),
            Binding::PerTask(each) => (rank * *each as usize, *each as usize),
            Binding::Single(n_ranks) => (rank / *n_ranks as usize, 1),
            Binding::Map(places) => (places[rank % places.len()] as usize, 1),
        };
        (first..first + count.min(n_gpus)).map(|place| gpus[place % n_gpus]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_binding_selects_the_gpus_of_a_rank() {
        let third = |text| GpuBind::parse(text).unwrap().select(&[4, 5, 6, 7], 2);
        assert_eq!([third("none"), third("verbose,closest")], [[4, 5, 6, 7]; 2]);
        assert_eq!(
            [third("per_task:2"), third("single:2"), third("map_gpu:3,0")],
            [vec![4, 5], vec![5], vec![7]]
        );
        assert!(GpuBind::parse("single:1").unwrap().select(&[], 0).is_empty());
        assert!(["mask_gpu:1", "single:0", "map_gpu:"].iter().all(|it| GpuBind::parse(it).is_err()));
    }
}
