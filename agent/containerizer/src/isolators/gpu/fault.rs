//! What is wrong with a machine's GPUs. None of it keeps an agent from starting.

use std::path::PathBuf;

use nvml_wrapper::error::NvmlError;

/// Why GPUs are not offered, or not as configured. Each message has the cause and the command that repairs it.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    /// dlopen(3) from a static binary would load a second C library, and may crash.
    #[error("the static binary cannot load NVIDIA's driver; install the .deb or .rpm package")]
    StaticBinary,
    #[error(
        "NVIDIA's driver is not installed ({0}); install it, as with `apt-get install nvidia-driver` on Debian or \
         `ubuntu-drivers install` on Ubuntu, and reboot"
    )]
    NotInstalled(String),
    #[error("NVIDIA's kernel module is not loaded; run `modprobe nvidia`, and restart the agent")]
    NotLoaded,
    #[error(
        "NVIDIA's libraries and its loaded kernel module differ in version, as after an upgrade; run `reboot`"
    )]
    VersionMismatch,
    #[error("NVIDIA's driver failed: {0}; restart the agent once `nvidia-smi` works")]
    Nvml(NvmlError),
    #[error("NVIDIA's driver does not answer; restart the agent once `nvidia-smi` works")]
    NoAnswer,
    #[error("NVIDIA's driver finds no GPU; `dmesg | grep NVRM` says why")]
    NoGpus,
    #[error("{path} does not exist and could not be created; run `{command}` as root, and restart the agent")]
    NoDeviceFile { path: PathBuf, command: String },
    #[error("GPU {0} is not offered: {1}; restart the agent once `nvidia-smi -i {0}` works")]
    Gpu(u32, NvmlError),
    #[error(
        "GPU {0} has stopped working; `dmesg | grep Xid` says why. It is used again once `nvidia-smi -i {0}` works"
    )]
    Broken(u32),
    #[error(
        "GPU {0} is not offered, because MIG is not supported; run `nvidia-smi -i {0} -mig 0`, and restart the agent"
    )]
    Mig(u32),
    #[error("--nvidia_gpu_devices names GPU {0}, which cannot be used; compare it with `nvidia-smi -L`")]
    NoSuchGpu(u32),
    #[error("--resources has gpus:{n_named}, but {n_usable} can be used; compare it with `nvidia-smi -L`")]
    TooFew { n_named: usize, n_usable: usize },
    #[error(
        "containers get the driver without the CDI specification {0}: {1}; run `nvidia-ctk cdi generate --output={0}`, \
         and restart the agent"
    )]
    Cdi(PathBuf, super::cdi::CdiError),
}

impl From<NvmlError> for Fault {
    fn from(error: NvmlError) -> Fault {
        match error {
            NvmlError::LibloadingError(error) => Fault::NotInstalled(mesos_api::error::with_causes(&error)),
            NvmlError::DriverNotLoaded => Fault::NotLoaded,
            NvmlError::LibRmVersionMismatch => Fault::VersionMismatch,
            error => Fault::Nvml(error),
        }
    }
}
