//! Asks NVML how the GPUs are, and what runs on them. Every call blocks.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use nvml_wrapper::enums::device::UsedGpuMemory;
use nvml_wrapper::error::NvmlError;
use nvml_wrapper::{Device, Nvml};

/// How old a sample of a process's utilization may be. The driver takes one about every second.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(3);

/// Returns the GPU with this minor number, or `None` if it has fallen off the bus or needs a reset. Indices shift when a GPU
/// disappears, so `index` is only tried first.
pub(super) fn working_device(nvml: &Nvml, index: u32, minor: u32) -> Option<Device<'_>> {
    let indices = std::iter::once(index).chain(0..nvml.device_count().unwrap_or_default());
    let mut devices = indices.filter_map(|index| nvml.device_by_index(index).ok());
    let device = devices.find(|device| device.minor_number().ok() == Some(minor))?;
    match device.utilization_rates() {
        Err(NvmlError::GpuLost | NvmlError::ResetRequired) => None,
        _ => Some(device),
    }
}

/// Returns the MiB that each process holds on a GPU, by pid.
pub(super) fn memory_by_process(device: &Device<'_>) -> Option<BTreeMap<u32, u64>> {
    let compute = device.running_compute_processes().ok()?;
    // A process of both kinds is in both lists, each time with all of its memory.
    let graphics = device.running_graphics_processes().unwrap_or_default();
    let mut memory = BTreeMap::new();
    for process in compute.into_iter().chain(graphics) {
        if let UsedGpuMemory::Used(bytes) = process.used_gpu_memory {
            memory.insert(process.pid, bytes >> 20);
        }
    }
    Some(memory)
}

/// Returns the part of the time in which a GPU ran any kernel, from 0 to 1.
pub(super) fn utilization(device: &Device<'_>) -> Option<f64> {
    Some(f64::from(device.utilization_rates().ok()?.gpu) / 100.0)
}

/// Returns the part of the time in which a GPU ran the kernels of each process, by pid. Idle processes are absent.
#[expect(clippy::disallowed_methods, reason = "NVML stamps its samples with the machine's clock")]
pub(super) fn utilization_by_process(device: &Device<'_>) -> Option<BTreeMap<u32, f64>> {
    let since = (SystemTime::now() - SAMPLE_AGE_MAX).duration_since(SystemTime::UNIX_EPOCH).ok()?;
    let mut samples = match device.process_utilization_stats(since.as_micros() as u64) {
        Ok(samples) => samples,
        Err(NvmlError::NotFound) => Vec::new(),
        Err(_) => return None,
    };
    samples.sort_by_key(|sample| sample.timestamp);
    Some(samples.iter().map(|sample| (sample.pid, f64::from(sample.sm_util) / 100.0)).collect())
}
