//! Limits on a task's disk I/O and network bandwidth. See Hindman et al., "Mesos", NSDI 2011, section 3.4.
//!
//! They are entries of `TaskInfo.limits`. Unlike `cpus` and `mem`, a rate is no resource: it is not offered, and nothing is set
//! aside for it.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::v1::value::Scalar;

/// A rate that can be limited. `Bps` is bytes per second, and `Iops` is operations per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the type's description covers the variants")]
pub enum Rate {
    DiskReadBps,
    DiskWriteBps,
    DiskReadIops,
    DiskWriteIops,
    NetRxBps,
    NetTxBps,
}

/// The limited rates of one task.
pub type Rates = BTreeMap<Rate, u64>;

/// An invalid rate limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RateError {
    #[error("the rates are {}", Rate::ALL.map(Rate::name).join(", "))]
    Unknown,
    #[error("the limit of {0} must be at least {min} {unit} per second", min = .0.lowest(), unit = .0.unit())]
    TooLow(Rate),
}

impl Rate {
    /// All rates.
    pub const ALL: [Rate; 6] = {
        use Rate::*;
        [DiskReadBps, DiskWriteBps, DiskReadIops, DiskWriteIops, NetRxBps, NetTxBps]
    };

    /// Returns the key in `TaskInfo.limits`.
    pub fn name(self) -> &'static str {
        match self {
            Rate::DiskReadBps => "disk_read_bps",
            Rate::DiskWriteBps => "disk_write_bps",
            Rate::DiskReadIops => "disk_read_iops",
            Rate::DiskWriteIops => "disk_write_iops",
            Rate::NetRxBps => "net_rx_bps",
            Rate::NetTxBps => "net_tx_bps",
        }
    }

    /// Returns whether this is a rate of the network, and not of disks.
    pub fn is_network(self) -> bool {
        matches!(self, Rate::NetRxBps | Rate::NetTxBps)
    }

    /// Returns whether it counts operations, and not bytes.
    pub fn is_iops(self) -> bool {
        matches!(self, Rate::DiskReadIops | Rate::DiskWriteIops)
    }

    fn unit(self) -> &'static str {
        if self.is_iops() { "operations" } else { "bytes" }
    }

    /// A lower limit is probably a missing unit, and would starve the task's executor, which shares it.
    fn lowest(self) -> u32 {
        if self.is_iops() { 10 } else { 64 << 10 }
    }

    /// Checks a limit. Infinity is valid, and means none.
    ///
    /// # Errors
    ///
    /// Fails for NaN, and below 64 KiB or 10 operations per second.
    pub fn check(self, limit: f64) -> Result<(), RateError> {
        if limit >= self.lowest().into() { Ok(()) } else { Err(RateError::TooLow(self)) }
    }

    /// Returns the finite rates among a task's `limits`.
    pub fn all_in(limits: &BTreeMap<String, Scalar>) -> Rates {
        let finite = limits.iter().filter(|(_, limit)| limit.value.is_finite());
        finite.filter_map(|(name, limit)| Some((name.parse().ok()?, limit.value as u64))).collect()
    }

    /// Returns the entry of `TaskInfo.limits` that sets this rate.
    pub fn to_limit(self, limit: u64) -> (String, Scalar) {
        (self.name().to_owned(), Scalar { value: limit as f64 })
    }
}

impl FromStr for Rate {
    type Err = RateError;

    fn from_str(name: &str) -> Result<Rate, RateError> {
        Rate::ALL.into_iter().find(|rate| rate.name() == name).ok_or(RateError::Unknown)
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_has_one_name_in_a_task_and_in_json() {
        for rate in Rate::ALL {
            assert_eq!(serde_json::json!(rate), rate.name());
            let limits = [rate.to_limit(70_000), ("mem".to_owned(), Scalar { value: 1.0 })].into();
            assert_eq!(Rate::all_in(&limits), [(rate, 70_000)].into());
        }
    }

    #[test]
    fn a_limit_has_a_minimum() {
        let is_valid =
            [f64::NAN, -1.0, 9.9, 10.0, f64::INFINITY].map(|it| Rate::DiskReadIops.check(it).is_ok());
        assert_eq!(is_valid, [false, false, false, true, true]);
        let error = Rate::NetTxBps.check(10.0).unwrap_err();
        assert_eq!(error.to_string(), "the limit of net_tx_bps must be at least 65536 bytes per second");
    }
}
