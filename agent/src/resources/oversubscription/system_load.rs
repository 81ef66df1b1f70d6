//! How busy the machine is, as the kernel measures it.

use std::fs;

/// How busy a machine is.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Strain {
    /// The load average over 5 and over 15 minutes: how many processes run, or wait for a processor or disk.
    pub load: [f64; 2],
    /// In which part of the last 10 seconds a process waited for processors, for memory and for disks, in percent.
    pub pressure: [f64; 3],
}

const PRESSURES: [&str; 3] = ["/proc/pressure/cpu", "/proc/pressure/memory", "/proc/pressure/io"];

impl Strain {
    /// Blocks. What the kernel does not tell is zero.
    pub(crate) fn read() -> Strain {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        Strain { load: load(&read("/proc/loadavg")), pressure: PRESSURES.map(|path| some(&read(path))) }
    }

    /// Whether the kernel measures the pressure.
    pub(super) fn has_pressure() -> bool {
        PRESSURES.iter().all(|path| fs::read_to_string(path).is_ok())
    }
}

/// The last two of the three averages at the start of `/proc/loadavg`.
fn load(text: &str) -> [f64; 2] {
    let mut averages = text.split(' ').skip(1).map(|word| word.parse().unwrap_or(0.0));
    [averages.next().unwrap_or(0.0), averages.next().unwrap_or(0.0)]
}

/// The average over 10 seconds in the line that begins with `some`.
fn some(text: &str) -> f64 {
    let line = text.lines().find_map(|line| line.strip_prefix("some avg10="));
    line.and_then(|line| line.split(' ').next()?.parse().ok()).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_the_kernel_are_understood() {
        assert_eq!(load("2.41 1.97 1.50 7/177 14626\n"), [1.97, 1.5]);
        let pressure = "some avg10=33.03 avg60=14.65 avg300=7.58 total=39\nfull avg10=1.00 avg60=0.00 avg300=0.00 total=0\n";
        assert_eq!((some(pressure), some("")), (33.03, 0.0));
    }
}
