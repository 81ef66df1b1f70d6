//! Discovers the GPUs, device nodes and files of the NVIDIA driver.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use nvml_wrapper::Nvml;
use nvml_wrapper::error::NvmlError;

use super::{Device, GpuError};

/// The name prefixes of the libraries that ship with the driver and must match its version.
const LIBRARIES: [&str; 4] = ["libnvidia-", "libcuda.so", "libcudadebugger.so", "libnvcuvid.so"];
const PROGRAMS: [&str; 5] = [
    "nvidia-smi",
    "nvidia-debugdump",
    "nvidia-persistenced",
    "nvidia-cuda-mps-control",
    "nvidia-cuda-mps-server",
];

/// The NVIDIA driver of a host. Tests substitute a fake.
pub(crate) trait Driver {
    /// Returns the minor numbers of all GPUs, in `nvidia-smi` order. An error explains what is missing.
    fn gpus(&self) -> Result<Vec<u32>, GpuError>;

    /// Returns the major and minor number of a device node, or `None` if it does not exist.
    fn number(&self, path: &Path) -> Option<Device>;

    /// Returns the driver's binaries and libraries, each with its path under `/usr/local/nvidia` in a
    /// container.
    fn files(&self) -> Vec<(PathBuf, PathBuf)>;
}

/// The real driver, queried through NVML.
pub(crate) struct Nvidia;

fn load() -> Result<Nvml, NvmlError> {
    // Clusterd's agents read this variable, too.
    match std::env::var_os("MESOS_NVIDIA_LIB").filter(|path| !path.is_empty()) {
        Some(path) => Nvml::builder().lib_path(&path).init(),
        None => Nvml::init(),
    }
}

/// The NVIDIA GPUs of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetectedGpus {
    /// At least 1.
    pub count: usize,
    /// Such as `a100`. `None` if they differ, or the driver does not say.
    pub model: Option<String>,
}

/// Finds the GPUs that `gpu/nvidia` would offer. Returns `None` on a machine without NVIDIA's driver or GPUs. Blocks.
///
/// # Errors
///
/// If the driver is loaded, but cannot be queried.
pub fn detect() -> Result<Option<DetectedGpus>, GpuError> {
    if !Path::new(super::CONTROLS[0]).exists() {
        return Ok(None);
    }
    let (count, nvml) = (Nvidia.gpus()?.len(), load().map_err(GpuError::Nvml)?);
    let mut models = Vec::from_iter(
        (0..count as u32).map(|index| model_of(&nvml.device_by_index(index).ok()?.name().ok()?)),
    );
    models.dedup();
    Ok((count > 0)
        .then(|| DetectedGpus { count, model: models.pop().flatten().filter(|_| models.is_empty()) }))
}

/// Returns the sum of the utilization of the GPUs with these indices, each from 0 to 1. Blocks.
pub(super) fn utilization(indices: impl Iterator<Item = u32>) -> Option<f64> {
    let nvml = load().ok()?;
    indices
        .map(|index| Some(f64::from(nvml.device_by_index(index).ok()?.utilization_rates().ok()?.gpu) / 100.0))
        .sum()
}

/// Shortens a product name to the form that job scripts use: its first word with a digit, after a series such as RTX.
fn model_of(product: &str) -> Option<String> {
    let name = product.to_ascii_lowercase();
    let words = Vec::from_iter(name.split(|it: char| !it.is_ascii_alphanumeric()));
    let at = words.iter().position(|word| word.contains(|it: char| it.is_ascii_digit()))?;
    let has_series = at > 0 && words[at].starts_with(|it: char| it.is_ascii_digit());
    Some(words[at - usize::from(has_series)..=at].concat())
}

impl Driver for Nvidia {
    fn gpus(&self) -> Result<Vec<u32>, GpuError> {
        if crate::host::linkage::is_static() {
            return Err(GpuError::StaticBinary);
        }
        let find = || -> Result<Vec<u32>, NvmlError> {
            let nvml = load()?;
            let minor = |index| nvml.device_by_index(index)?.minor_number();
            (0..nvml.device_count()?).map(minor).collect()
        };
        find().map_err(|error| match error {
            NvmlError::LibloadingError(error) => GpuError::LoadLibrary(error.into()),
            error => GpuError::Nvml(error),
        })
    }

    fn number(&self, path: &Path) -> Option<Device> {
        let found = std::fs::metadata(path).ok().filter(|found| found.file_type().is_char_device())?;
        Some((rustix::fs::major(found.rdev()), rustix::fs::minor(found.rdev())))
    }

    fn files(&self) -> Vec<(PathBuf, PathBuf)> {
        let list = Command::new("/sbin/ldconfig").arg("-p").output();
        let list = list.map(|done| String::from_utf8_lossy(&done.stdout).into_owned()).unwrap_or_default();
        let libraries =
            libraries(&list).map(|(name, path)| (PathBuf::from(path), Path::new("lib64").join(name)));
        let programs =
            PROGRAMS.iter().map(|name| (Path::new("/usr/bin").join(name), Path::new("bin").join(name)));
        libraries.chain(programs.filter(|(path, _)| path.exists())).collect()
    }
}

/// Returns the names and paths of the driver's 64-bit libraries in the output of `ldconfig -p`.
fn libraries(list: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_ours = |name: &str| LIBRARIES.iter().any(|beginning| name.starts_with(beginning));
    let lines = list.lines().filter(|line| line.contains("x86-64") || line.contains("AArch64"));
    let pairs = lines.filter_map(|line| line.trim().split_once(" => "));
    let named = pairs.filter_map(|(left, path)| Some((left.split(' ').next()?, path)));
    named.filter(move |(name, _)| is_ours(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_product_name_is_shortened_to_its_model() {
        let names = [
            "NVIDIA A100-SXM4-80GB",
            "Tesla T4",
            "NVIDIA GeForce RTX 4090",
            "NVIDIA RTX A6000",
            "NVIDIA H100 80GB HBM3",
        ];
        assert_eq!(names.map(|it| model_of(it).unwrap()), ["a100", "t4", "rtx4090", "a6000", "h100"]);
    }

    #[test]
    fn the_libraries_of_the_driver_are_found_but_not_those_of_cuda() {
        let list = "3 libs found in cache `/etc/ld.so.cache'
\tlibnvidia-ml.so.1 (libc6,x86-64) => /lib/x86_64-linux-gnu/libnvidia-ml.so.1
\tlibnvidia-ml.so.1 (libc6) => /lib/i386-linux-gnu/libnvidia-ml.so.1
\tlibcudart.so.12 (libc6,x86-64) => /usr/local/cuda/lib64/libcudart.so.12
\tlibcuda.so.1 (libc6,x86-64) => /lib/x86_64-linux-gnu/libcuda.so.1
";
        let found: Vec<_> = libraries(list).collect();
        let place = "/lib/x86_64-linux-gnu";
        let [ml, cuda] = ["libnvidia-ml.so.1", "libcuda.so.1"].map(|name| (name, format!("{place}/{name}")));
        assert_eq!(found, [(ml.0, ml.1.as_str()), (cuda.0, cuda.1.as_str())]);
    }
}
