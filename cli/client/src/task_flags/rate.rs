//! `--limit`, for the commands whose task has a container of its own.

use clap::{ArgAction, Args};
use mesos_api::rates::{Rate, RateError, Rates};

use super::size::{self, AmountError};

#[derive(Args, Debug, Clone, Default, PartialEq)]
pub struct RateFlags {
    /// Limit a rate, such as disk_write_bps=20M or disk_read_iops=500. Repeatable. The rates are disk_read_bps, disk_write_bps,
    /// net_rx_bps and net_tx_bps in bytes per second, and disk_read_iops and disk_write_iops in operations per second.
    #[arg(long = "limit", value_name = "RATE=N", action = ArgAction::Append, value_parser = parse)]
    limits: Vec<(Rate, u64)>,
}

impl RateFlags {
    /// The last value of a rate wins.
    pub fn rates(&self) -> Rates {
        self.limits.iter().copied().collect()
    }
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum LimitError {
    #[error("expected a rate and a number, such as disk_write_bps=20M or disk_read_iops=500")]
    Syntax,
    #[error(transparent)]
    Size(#[from] AmountError),
    #[error(transparent)]
    Rate(#[from] RateError),
}

fn parse(text: &str) -> Result<(Rate, u64), LimitError> {
    let (name, amount) = text.split_once('=').ok_or(LimitError::Syntax)?;
    let rate: Rate = name.parse()?;
    let limit = match amount.parse() {
        Ok(plain) => plain,
        Err(_) if rate.is_iops() || !amount.ends_with(char::is_alphabetic) => return Err(LimitError::Syntax),
        Err(_) => (size::megabytes(amount)? * 1024.0 * 1024.0) as u64,
    };
    rate.check(limit as f64)?;
    Ok((rate, limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_take_a_unit() {
        assert_eq!(parse("net_tx_bps=1.5M"), Ok((Rate::NetTxBps, 3 << 19)));
        assert_eq!(parse("disk_read_iops=500"), Ok((Rate::DiskReadIops, 500)));
        assert_eq!(parse("disk_read_iops=1K"), Err(LimitError::Syntax));
        assert_eq!(parse("net_tx_bps=1.5"), Err(LimitError::Syntax));
        assert_eq!(parse("net_tx_bps=20"), Err(RateError::TooLow(Rate::NetTxBps).into()));
        assert_eq!(parse("net_tx_bps=20Mbit"), Err(AmountError::Size.into()));
        assert_eq!(parse("cpus=2"), Err(RateError::Unknown.into()));
    }
}
