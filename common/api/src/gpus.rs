//! Shares of a GPU. Not part of Apache Mesos, whose API keeps whole GPUs.
//!
//! A task with a share has a fraction of `gpus` in its resources, and the label of a [`SharedGpu`]. Tasks on one agent with equal
//! labels get the same device. Only the batch queue and the scheduler of services may launch such tasks.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::byte_size;
use crate::resources::Scalar;
use crate::v1::{Label, Labels};

/// The smallest share: one thousandth of a GPU.
const SHARE_MIN: Scalar = Scalar::from_thousandths(1);

/// All of one GPU.
pub const ONE_GPU: Scalar = Scalar::from_units(1);

/// What a task asks for: `2`, `0.25` or `"4G"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(try_from = "Written", into = "Written")]
pub enum GpuAmount {
    /// So many GPUs, which no other task can open.
    Whole(u32),
    /// A part of one GPU.
    Share(GpuShare),
}

/// A part of the memory of one GPU: `0.25` or `"4G"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(try_from = "Written", into = "Written")]
pub enum GpuShare {
    /// Above 0 and below 1.
    Fraction(Scalar),
    /// In MiB.
    Memory(u64),
}

/// A number of GPUs, a fraction of one GPU such as `0.25`, or an amount of its memory such as `"4G"`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema), schemars(inline))]
#[serde(
    untagged,
    expecting = "expected a number of GPUs, a fraction of one, or an amount of its memory such as \"4G\""
)]
enum Written {
    Count(u32),
    Fraction(f64),
    Memory(String),
}

/// A text or a number is no [`GpuAmount`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a number of GPUs, a fraction of one from 0.001 to 0.999, or an amount of its memory such as 4G"
)]
pub struct InvalidGpuAmount;

impl GpuAmount {
    /// No GPU.
    pub const NONE: GpuAmount = GpuAmount::Whole(0);

    /// Returns whether the task needs no GPU.
    pub fn is_none(&self) -> bool {
        *self == GpuAmount::NONE
    }

    /// Returns how many GPUs the task can open.
    pub fn n_devices(self) -> u32 {
        match self {
            GpuAmount::Whole(count) => count,
            GpuAmount::Share(_) => 1,
        }
    }

    /// Returns the least `gpus` that the task takes of any agent.
    pub fn at_least(self) -> Scalar {
        match self {
            GpuAmount::Whole(count) => Scalar::from_units(count.into()),
            GpuAmount::Share(GpuShare::Fraction(fraction)) => fraction,
            GpuAmount::Share(GpuShare::Memory(_)) => SHARE_MIN,
        }
    }
}

impl Default for GpuAmount {
    fn default() -> GpuAmount {
        GpuAmount::NONE
    }
}

impl GpuShare {
    /// Returns the `gpus` that the share takes of a GPU with `gpu_mib` of memory, or `None` if that GPU is too small.
    pub fn of_gpu(self, gpu_mib: u64) -> Option<Scalar> {
        match self {
            GpuShare::Fraction(fraction) => Some(fraction),
            GpuShare::Memory(mib) if mib > gpu_mib => None,
            GpuShare::Memory(mib) => {
                Some(Scalar::from_thousandths(mib.saturating_mul(1000).div_ceil(gpu_mib.max(1))))
            }
        }
    }
}

impl TryFrom<f64> for GpuAmount {
    type Error = InvalidGpuAmount;

    fn try_from(number: f64) -> Result<GpuAmount, InvalidGpuAmount> {
        if number.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(&number) {
            return Ok(GpuAmount::Whole(number as u32));
        }
        if !(0.001..1.0).contains(&number) {
            return Err(InvalidGpuAmount);
        }
        // Rounded down, so that six shares of 0.1667 fit into one GPU.
        let thousandths = (number * 1000.0 + 1e-6).floor().min(999.0) as u64;
        Ok(GpuAmount::Share(GpuShare::Fraction(Scalar::from_thousandths(thousandths))))
    }
}

impl FromStr for GpuAmount {
    type Err = InvalidGpuAmount;

    fn from_str(text: &str) -> Result<GpuAmount, InvalidGpuAmount> {
        if let Ok(number) = text.parse::<f64>() {
            return number.try_into();
        }
        match byte_size::megabytes(text) {
            Some(mib) if mib >= 1.0 => Ok(GpuAmount::Share(GpuShare::Memory(mib.ceil() as u64))),
            _ => Err(InvalidGpuAmount),
        }
    }
}

impl fmt::Display for GpuAmount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            GpuAmount::Whole(count) => count.fmt(f),
            GpuAmount::Share(share) => share.fmt(f),
        }
    }
}

impl fmt::Display for GpuShare {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            GpuShare::Fraction(fraction) => fraction.fmt(f),
            GpuShare::Memory(mib) if mib.is_multiple_of(1024) => write!(f, "{}G", mib / 1024),
            GpuShare::Memory(mib) => write!(f, "{mib}M"),
        }
    }
}

impl TryFrom<Written> for GpuAmount {
    type Error = InvalidGpuAmount;

    fn try_from(written: Written) -> Result<GpuAmount, InvalidGpuAmount> {
        match written {
            Written::Count(count) => Ok(GpuAmount::Whole(count)),
            Written::Fraction(number) => number.try_into(),
            Written::Memory(text) => text.parse(),
        }
    }
}

impl TryFrom<Written> for GpuShare {
    type Error = InvalidGpuAmount;

    fn try_from(written: Written) -> Result<GpuShare, InvalidGpuAmount> {
        match written.try_into()? {
            GpuAmount::Share(share) => Ok(share),
            GpuAmount::Whole(_) => Err(InvalidGpuAmount),
        }
    }
}

impl From<GpuAmount> for Written {
    fn from(amount: GpuAmount) -> Written {
        match amount {
            GpuAmount::Whole(count) => Written::Count(count),
            GpuAmount::Share(share) => share.into(),
        }
    }
}

impl From<GpuShare> for Written {
    fn from(share: GpuShare) -> Written {
        match share {
            GpuShare::Fraction(fraction) => Written::Fraction(fraction.to_f64()),
            GpuShare::Memory(_) => Written::Memory(share.to_string()),
        }
    }
}

/// Whose tasks may run on one GPU together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sharers {
    /// The tasks of this top-level role. Each is killed if it exceeds its share.
    Team(String),
    /// The services of the stack with this ID. Each may use all of the GPU's memory, as under Docker.
    Stack(String),
}

impl Sharers {
    /// Returns the team that `role` belongs to.
    pub fn team_of(role: &str) -> Sharers {
        Sharers::Team(crate::roles::top_level(role).to_owned())
    }

    /// Returns whether they would rather have another GPU than one that they already use, or do not. A team's shares are packed,
    /// so that whole GPUs stay free. A stack's services have asked for a GPU each.
    pub fn is_second_choice(&self, is_in_use: bool) -> bool {
        match self {
            Sharers::Team(_) => !is_in_use,
            Sharers::Stack(_) => is_in_use,
        }
    }
}

/// Names one of an agent's GPUs for as long as tasks share it. The agent chooses the device.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SharedGpu {
    /// Who shares it.
    pub sharers: Sharers,
    /// Tells their GPUs on one agent apart.
    pub number: u32,
}

impl SharedGpu {
    const LABEL_KEY: &str = "mesos.shared_gpu";

    /// Returns the label of a task on this GPU. It must follow the labels that users choose.
    pub fn label(&self) -> Label {
        Label { key: Self::LABEL_KEY.to_owned(), value: serde_json::to_string(self).ok() }
    }

    /// Reads the labels of a task. They count only if the task has a fraction of a GPU.
    pub fn of_labels(labels: Option<&Labels>) -> Option<SharedGpu> {
        let label = labels?.labels.iter().rfind(|label| label.key == Self::LABEL_KEY)?;
        serde_json::from_str(label.value()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_amount_is_a_count_a_fraction_or_memory() {
        for (text, json) in [
            ("2", "2"),
            ("2.0", "2"),
            ("0.25", "0.25"),
            ("0.1667", "0.166"),
            ("1.5g", r#""1536M""#),
            ("4096MB", r#""4G""#),
        ] {
            let amount: GpuAmount = text.parse().unwrap();
            assert_eq!(serde_json::to_string(&amount).unwrap(), json);
            assert_eq!(serde_json::from_str::<GpuAmount>(json).unwrap(), amount);
        }
        for text in ["", "1.5", "-1", "0.0001", "0G", "NaN", "inf", "1/8", "4X"] {
            assert_eq!(text.parse::<GpuAmount>(), Err(InvalidGpuAmount), "{text}");
        }
    }

    #[test]
    fn memory_is_rounded_up_to_thousandths_of_the_gpu() {
        let of_gpu = |mib, gpu_mib| GpuShare::Memory(mib).of_gpu(gpu_mib).map(Scalar::thousandths);
        assert_eq!([of_gpu(4096, 24_000), of_gpu(24_000, 24_000)], [Some(171), Some(1000)]);
        assert_eq!([of_gpu(24_001, 24_000), of_gpu(1, 0)], [None, None]);
    }
}
