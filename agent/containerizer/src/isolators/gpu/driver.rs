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

impl Driver for Nvidia {
    fn gpus(&self) -> Result<Vec<u32>, GpuError> {
        if crate::host::linkage::is_static() {
            return Err(GpuError::StaticBinary);
        }
        let find = || -> Result<Vec<u32>, NvmlError> {
            // Clusterd's agents read this variable, too.
            let nvml = match std::env::var_os("MESOS_NVIDIA_LIB").filter(|path| !path.is_empty()) {
                Some(path) => Nvml::builder().lib_path(&path).init()?,
                None => Nvml::init()?,
            };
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
