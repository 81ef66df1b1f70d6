//! What NVIDIA's driver has put on this machine.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use nvml_wrapper::Nvml;
use nvml_wrapper::error::NvmlError;

use super::Device;

/// The beginnings of the names of libraries that come with the driver, and have to fit it.
const LIBRARIES: [&str; 4] = ["libnvidia-", "libcuda.so", "libcudadebugger.so", "libnvcuvid.so"];
const PROGRAMS: [&str; 5] = [
    "nvidia-smi",
    "nvidia-debugdump",
    "nvidia-persistenced",
    "nvidia-cuda-mps-control",
    "nvidia-cuda-mps-server",
];

/// A machine with NVIDIA's driver, real or pretended.
pub(crate) trait Driver {
    /// The minor numbers of all GPUs, in the order of `nvidia-smi`. The error says what is missing.
    fn gpus(&self) -> Result<Vec<u32>, String>;

    /// The numbers of a device file; `None` if there is no such file.
    fn number(&self, path: &Path) -> Option<Device>;

    /// Programs and libraries, and their paths below `/usr/local/nvidia` in a container.
    fn files(&self) -> Vec<(PathBuf, PathBuf)>;
}

/// The driver of this machine.
pub(in crate::containers::isolators) struct Nvidia;

impl Driver for Nvidia {
    fn gpus(&self) -> Result<Vec<u32>, String> {
        let find = || -> Result<Vec<u32>, NvmlError> {
            let nvml = Nvml::init()?;
            let minor = |index| nvml.device_by_index(index)?.minor_number();
            (0..nvml.device_count()?).map(minor).collect()
        };
        find().map_err(|error| match error {
            NvmlError::LibloadingError(error) => {
                format!(
                    "`gpu/nvidia` needs NVIDIA's driver, whose libnvidia-ml.so.1 cannot be loaded: {error}"
                )
            }
            error => format!("`gpu/nvidia` found NVIDIA's driver, but it answers: {error}"),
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

/// The libraries of the driver in the output of `ldconfig -p`, with names and paths. Those for 32 bits are left out.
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
