//! Reads load averages and pressure stall information (PSI) from `/proc`.

use std::fs;

/// A machine's load averages and pressure stall information.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct SystemLoad {
    /// The 5- and 15-minute load averages.
    pub load: [f64; 2],
    /// The percentage of the last 10 seconds in which some process stalled on CPU, memory and I/O,
    /// respectively.
    pub pressure: [f64; 3],
}

const PRESSURES: [&str; 3] = ["/proc/pressure/cpu", "/proc/pressure/memory", "/proc/pressure/io"];

impl SystemLoad {
    /// Reads the current values. Blocks on I/O. Unavailable values are zero.
    pub(crate) fn read() -> SystemLoad {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        SystemLoad { load: load(&read("/proc/loadavg")), pressure: PRESSURES.map(|path| some(&read(path))) }
    }

    /// Returns whether the kernel provides PSI.
    pub(super) fn has_pressure() -> bool {
        PRESSURES.iter().all(|path| fs::read_to_string(path).is_ok())
    }
}

/// Parses the 5- and 15-minute averages from `/proc/loadavg`.
fn load(text: &str) -> [f64; 2] {
    let mut averages = text.split(' ').skip(1).map(|word| word.parse().unwrap_or(0.0));
    [averages.next().unwrap_or(0.0), averages.next().unwrap_or(0.0)]
}

/// Parses `avg10` from the `some` line of a PSI file.
fn some(text: &str) -> f64 {
    let line = text.lines().find_map(|line| line.strip_prefix("some avg10="));
    line.and_then(|line| line.split(' ').next()?.parse().ok()).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_loadavg_and_psi() {
        assert_eq!(load("2.41 1.97 1.50 7/177 14626\n"), [1.97, 1.5]);
        let pressure = "some avg10=33.03 avg60=14.65 avg300=7.58 total=39\nfull avg10=1.00 avg60=0.00 avg300=0.00 total=0\n";
        assert_eq!((some(pressure), some("")), (33.03, 0.0));
    }
}
