//! Durations, byte values and other numbers, as the specification writes them.

use crate::diagnostic::Result;
use crate::node::Node;

/// Parses a duration such as `1m30s`.
pub(super) fn seconds(node: &Node) -> Result<f64> {
    node.parse("a duration such as 10s or 1m30s", |text| {
        let (mut total, mut text) = (0.0, if text == "0" { "0s" } else { text });
        loop {
            let (number, rest) = split_number(text)?;
            let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
            total += match unit {
                "ns" => number / 1e9,
                "us" | "µs" => number / 1e6,
                "ms" => number / 1e3,
                "s" => number,
                "m" => number * 60.0,
                "h" => number * 3600.0,
                "d" => number * 86_400.0,
                _ => return None,
            };
            if rest.is_empty() {
                return Some(total);
            }
            text = rest;
        }
    })
}

/// Like [`seconds`], rounded up.
pub(super) fn whole_seconds(node: &Node) -> Result<u32> {
    Ok(seconds(node)?.ceil() as u32)
}

/// Parses a byte value such as `1.5g` into MiB, rounded up. All units are powers of 1,024.
pub(super) fn megabytes(node: &Node) -> Result<f64> {
    node.parse("a size such as 512M or 2G", |text| {
        let (number, unit) = split_number(text)?;
        let exponent = match &*unit.trim_start().to_lowercase() {
            "" | "b" => -2,
            "k" | "kb" | "kib" => -1,
            "m" | "mb" | "mib" => 0,
            "g" | "gb" | "gib" => 1,
            "t" | "tb" | "tib" => 2,
            _ => return None,
        };
        Some((number * 1024_f64.powi(exponent)).ceil())
    })
}

pub(super) fn cpus(node: &Node) -> Result<f64> {
    node.parse("a number of CPUs such as 0.5", |text| text.parse().ok().filter(|it| (0.0..1e6).contains(it)))
}

pub(super) fn mode(node: &Node) -> Result<u32> {
    node.parse("octal permissions such as 0440", |text| {
        u32::from_str_radix(text.trim_start_matches("0o"), 8).ok().filter(|it| *it <= 0o1777)
    })
}

fn is_numeric(c: char) -> bool {
    c.is_ascii_digit() || c == '.'
}

fn split_number(text: &str) -> Option<(f64, &str)> {
    let (number, rest) = text.split_at(text.find(|c| !is_numeric(c)).unwrap_or(text.len()));
    Some((number.parse().ok().filter(|it: &f64| it.is_finite())?, rest))
}
