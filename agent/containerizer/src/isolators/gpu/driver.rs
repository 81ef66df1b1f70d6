//! Discovers the GPUs of this machine and their driver.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

use nvml_wrapper::Nvml;
use nvml_wrapper::error::NvmlError;

use super::cdi;
use super::fault::Fault;
use super::files::DriverFiles;
use super::nodes::{self, Node};

/// How long the discovery may take. A broken GPU can block the driver forever, and systemd gives a unit 90 s to start.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const PCI_DEVICES: &str = "/sys/bus/pci/devices";
const PCI_VENDOR: &str = "0x10de";
/// The PCI base class of VGA and 3D controllers.
const PCI_DISPLAY_CLASS: &str = "0x03";
/// `NVML_DEVICE_MIG_ENABLE`
const MIG_ENABLED: u32 = 1;

/// A GPU that can be given to containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gpu {
    /// Its place in the list of `nvidia-smi`, which is sorted by PCI bus.
    pub(super) index: u32,
    /// The minor number of `/dev/nvidiaN`.
    pub(super) minor: u32,
    /// Its name in `CUDA_VISIBLE_DEVICES`.
    pub(super) cuda_id: String,
    /// Such as `a100`.
    pub(super) model: Option<String>,
    /// `None` if the driver does not say, as for a GPU that uses the machine's memory.
    pub(super) memory_mib: Option<u64>,
    /// `/dev/nvidiaN`, and the nodes that a CDI specification adds.
    pub(super) nodes: Vec<Node>,
}

/// What a machine has of NVIDIA's. Without such hardware, it has neither GPUs nor faults.
#[derive(Debug, Default)]
pub(super) struct Driver {
    pub(super) gpus: Vec<Gpu>,
    /// The nodes that every GPU program also opens.
    pub(super) controls: Vec<Node>,
    pub(super) files: DriverFiles,
    pub(super) faults: Vec<Fault>,
}

impl Driver {
    /// Returns the driver of this machine. The first call blocks, and creates missing device nodes.
    pub(super) fn of_machine() -> &'static Driver {
        // Once, so that the flags, the resources and the isolator of an agent agree.
        static DRIVER: LazyLock<Driver> = LazyLock::new(|| {
            if !Path::new(nodes::CONTROL).exists() && !has_card(Path::new(PCI_DEVICES)) {
                return Driver::default();
            }
            let (sender, receiver) = mpsc::channel();
            std::thread::spawn(move || drop(sender.send(Driver::discover())));
            let discovered = receiver.recv_timeout(DISCOVERY_TIMEOUT).unwrap_or(Err(Fault::NoAnswer));
            discovered.unwrap_or_else(|fault| Driver { faults: vec![fault], ..Driver::default() })
        });
        &DRIVER
    }

    fn discover() -> Result<Driver, Fault> {
        if crate::host::linkage::is_static() {
            return Err(Fault::StaticBinary);
        }
        let nvml = load()?;
        let n_gpus = nvml.device_count()?;
        if n_gpus == 0 {
            return Err(Fault::NoGpus);
        }
        let mut driver = Driver { controls: nodes::ensure_controls()?, ..Driver::default() };
        for index in 0..n_gpus {
            match query(&nvml, index) {
                Ok(gpu) => driver.gpus.push(gpu),
                Err(fault) => driver.faults.push(fault),
            }
        }
        driver.files = DriverFiles::search();
        if let Some((path, spec)) = cdi::find(&cdi::DIRECTORIES) {
            match spec.and_then(|spec| driver.apply(&spec)) {
                Ok(()) => tracing::info!(path = %path.display(), "using the CDI specification of the GPUs"),
                Err(error) => driver.faults.push(Fault::Cdi(path, error)),
            }
        }
        Ok(driver)
    }

    fn apply(&mut self, spec: &cdi::Spec) -> Result<(), cdi::CdiError> {
        self.files = spec.files()?;
        for gpu in &mut self.gpus {
            for node in spec.nodes_of(&gpu.nodes[0]) {
                if gpu.nodes.iter().chain(&self.controls).all(|known| known.number != node.number) {
                    gpu.nodes.push(node);
                }
            }
        }
        Ok(())
    }
}

/// Returns whether a PCI device is a GPU of NVIDIA's that is not set aside for virtual machines.
fn has_card(devices: &Path) -> bool {
    fs::read_dir(devices).into_iter().flatten().flatten().any(|entry| {
        let device = entry.path();
        let has =
            |file, value| fs::read_to_string(device.join(file)).is_ok_and(|text| text.starts_with(value));
        has("vendor", PCI_VENDOR)
            && has("class", PCI_DISPLAY_CLASS)
            && !fs::read_link(device.join("driver")).is_ok_and(|driver| driver.ends_with("vfio-pci"))
    })
}

fn query(nvml: &Nvml, index: u32) -> Result<Gpu, Fault> {
    let failed = |error| Fault::Gpu(index, error);
    let device = nvml.device_by_index(index).map_err(failed)?;
    match device.mig_mode() {
        // CUDA cannot use such a GPU as a whole.
        Ok(mode) if mode.current == MIG_ENABLED => return Err(Fault::Mig(index)),
        Ok(_) | Err(NvmlError::NotSupported | NvmlError::FailedToLoadSymbol(_)) => {}
        Err(error) => return Err(failed(error)),
    }
    let minor = device.minor_number().map_err(failed)?;
    Ok(Gpu {
        index,
        minor,
        // CUDA's own indices depend on which devices a process can open.
        cuda_id: device.uuid().unwrap_or_else(|_| index.to_string()),
        model: device.name().ok().and_then(|name| model_of(&name)),
        memory_mib: device.memory_info().ok().map(|memory| memory.total >> 20),
        nodes: vec![nodes::ensure_gpu(minor)?],
    })
}

/// Returns the path of NVML, if the operator has set it. Clusterd's agents read this variable, too.
pub(super) fn nvml_path() -> Option<PathBuf> {
    std::env::var_os("MESOS_NVIDIA_LIB").filter(|path| !path.is_empty()).map(PathBuf::from)
}

pub(super) fn load() -> Result<Nvml, NvmlError> {
    match nvml_path() {
        Some(path) => Nvml::builder().lib_path(path.as_os_str()).init(),
        None => Nvml::init(),
    }
}

/// Shortens a product name to the form that job scripts use: its first word with a digit, after a series such as RTX.
fn model_of(product: &str) -> Option<String> {
    let name = product.to_ascii_lowercase();
    let words = Vec::from_iter(name.split(|it: char| !it.is_ascii_alphanumeric()));
    let at = words.iter().position(|word| word.contains(|it: char| it.is_ascii_digit()))?;
    let has_series = at > 0 && words[at].starts_with(|it: char| it.is_ascii_digit());
    Some(words[at - usize::from(has_series)..=at].concat())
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
    fn only_a_gpu_of_nvidia_that_the_host_may_use_counts_as_a_card() {
        for (vendor, class, driver, expected) in [
            ("0x10de", "0x030200", "nouveau", true),
            ("0x10de", "0x030200", "vfio-pci", false),
            ("0x10de", "0x040300", "snd_hda_intel", false),
            ("0x8086", "0x030000", "i915", false),
        ] {
            let devices = tempfile::tempdir().unwrap();
            let device = devices.path().join("0000:01:00.0");
            fs::create_dir(&device).unwrap();
            fs::write(device.join("vendor"), format!("{vendor}\n")).unwrap();
            fs::write(device.join("class"), format!("{class}\n")).unwrap();
            std::os::unix::fs::symlink(format!("../drivers/{driver}"), device.join("driver")).unwrap();
            assert_eq!(has_card(devices.path()), expected, "{driver}");
        }
    }
}
