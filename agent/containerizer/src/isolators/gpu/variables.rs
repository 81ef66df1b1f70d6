//! The variables that keep well-known libraries within a share of a GPU. A task's own variables override them.

use mesos_api::gpus::Sharers;

use super::assignments::Share;

/// The part of a share that a library's allocator may take. The rest is for CUDA's context and kernels, which NVML counts too.
/// JAX leaves the same part of a whole GPU.
const ALLOCATOR_PART: f64 = 0.75;

pub(super) fn of(share: &Share) -> Vec<(&'static str, String)> {
    // Without these, JAX takes 75 % of a GPU when it starts, and TensorFlow all of it.
    let mut variables = vec![
        ("XLA_PYTHON_CLIENT_PREALLOCATE", "false".to_owned()),
        ("TF_FORCE_GPU_ALLOW_GROWTH", "true".to_owned()),
    ];
    if matches!(share.gpu.sharers, Sharers::Team(_)) {
        let for_allocator = ALLOCATOR_PART * share.fraction.to_f64();
        variables.extend([
            ("MESOS_GPU_SHARE", share.fraction.to_string()),
            ("XLA_PYTHON_CLIENT_MEM_FRACTION", format!("{for_allocator:.5}")),
            ("CUPY_GPU_MEMORY_LIMIT", format!("{:.3}%", 100.0 * for_allocator)),
        ]);
    }
    variables
}
