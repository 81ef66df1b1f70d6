//! Parsers for the values of options.

use std::str::FromStr;

use mesos_batch_api::{Array, Dependency, JobRef, SignalTarget, Warning};
use nix::sys::signal::Signal;

use crate::ValueError::{self, Expected};

pub(crate) fn number<T: FromStr>(text: &str) -> Result<T, ValueError> {
    text.parse().map_err(|_| Expected("a non-negative integer"))
}

pub(crate) fn positive(text: &str) -> Result<u32, ValueError> {
    text.parse().ok().filter(|it| *it > 0).ok_or(Expected("a positive integer"))
}

pub(crate) fn yes_or_no(text: &str) -> Result<bool, ValueError> {
    match text.to_ascii_lowercase().as_str() {
        "" | "yes" | "1" => Ok(true),
        "no" | "0" => Ok(false),
        _ => Err(Expected("yes or no")),
    }
}

/// Splits at the commas outside of brackets. An empty list is an error, because an empty filter would select everything.
pub(crate) fn list(text: &str) -> Result<Vec<String>, ValueError> {
    let mut is_in_brackets = false;
    let items = text.split(|it| {
        is_in_brackets = it == '[' || (is_in_brackets && it != ']');
        it == ',' && !is_in_brackets
    });
    let items: Vec<_> = items.filter(|it| !it.is_empty()).map(str::to_owned).collect();
    if items.is_empty() { Err(Expected("at least one value")) } else { Ok(items) }
}

pub(crate) fn jobs(text: &str) -> Result<Vec<JobRef>, ValueError> {
    list(&text.replace(char::is_whitespace, ","))?.iter().map(|it| Ok(it.parse()?)).collect()
}

/// Parses a size into MiB, rounded up.
pub(crate) fn mebibytes(text: &str) -> Result<u64, ValueError> {
    let (count, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len()));
    let kib = count.parse::<u64>().ok().and_then(|count| match unit.to_ascii_uppercase().as_str() {
        "K" | "KB" => Some(count),
        "" | "M" | "MB" => count.checked_mul(1 << 10),
        "G" | "GB" => count.checked_mul(1 << 20),
        "T" | "TB" => count.checked_mul(1 << 30),
        _ => None,
    });
    kib.map(|it| it.div_ceil(1024)).ok_or(Expected("an integer with an optional unit K, M, G or T"))
}

/// Parses `USR1`, `SIGUSR1` or `10`.
pub(crate) fn signal(text: &str) -> Result<i32, ValueError> {
    let signal = match text.parse::<i32>() {
        Ok(number) => Signal::try_from(number),
        Err(_) => format!("SIG{}", text.to_ascii_uppercase().trim_start_matches("SIG")).parse(),
    };
    signal.map(|it| it as i32).map_err(|_| Expected("a signal such as USR1, SIGTERM or 10"))
}

/// Parses `[B:]SIGNAL[@SECONDS]`.
pub(crate) fn warning(text: &str) -> Result<Warning, ValueError> {
    let (target, rest) = match text.split_once(':') {
        Some(("B" | "b", rest)) => (SignalTarget::Main, rest),
        _ => (SignalTarget::Steps, text),
    };
    let (name, secs) = rest.split_once('@').unwrap_or((rest, "60"));
    Ok(Warning { signal: signal(name)?, before_secs: number::<u32>(secs)?.into(), target })
}

/// Parses `INDICES[%LIMIT]`.
pub(crate) fn array(text: &str) -> Result<Array, ValueError> {
    let (indices, limit) = text.split_once('%').unwrap_or((text, "0"));
    let indices = indices.trim_start_matches('[').trim_end_matches(']');
    if indices.is_empty() {
        return Err(Expected("at least one index"));
    }
    Ok(Array {
        indices: indices.parse()?,
        running_max: Some(number(limit)?).filter(|it| *it > 0),
        failures_max: None,
    })
}

/// Parses `TYPE:ID[:ID]` conditions, joined by either `,` or `?`.
pub(crate) fn dependencies(text: &str) -> Result<Vec<Dependency>, ValueError> {
    if text.contains(',') && text.contains('?') {
        return Err(Expected("either `,` (all of) or `?` (any of) between the conditions"));
    }
    let mut all = Vec::new();
    let mut kind: fn(JobRef) -> Dependency = Dependency::AfterAny;
    for condition in text.split([',', '?']).filter(|it| !it.is_empty()) {
        if condition == "singleton" {
            all.push(Dependency::Singleton);
            continue;
        }
        let (name, ids) = condition.split_once(':').unwrap_or(("", condition));
        kind = match name.to_ascii_lowercase().as_str() {
            // `afterok:1,2` is a common spelling of `afterok:1:2`.
            "" => kind,
            "after" => Dependency::After,
            "afterok" => Dependency::AfterOk,
            "afternotok" => Dependency::AfterNotOk,
            "afterany" => Dependency::AfterAny,
            "aftercorr" => Dependency::AfterCorr,
            _ => return Err(Expected("after, afterok, afternotok, afterany, aftercorr or singleton")),
        };
        for id in ids.split(':') {
            all.push(kind(id.trim_end_matches("_*").parse()?));
        }
    }
    Ok(all)
}

/// Parses features joined by `&` and `|` into alternatives. As in sbatch(1), the operators apply from left to right.
pub(crate) fn features(text: &str) -> Result<Vec<Vec<String>>, ValueError> {
    let mut alternatives: Vec<Vec<String>> = Vec::new();
    let operators = ["|"].into_iter().chain(text.matches(['&', ',', '|']));
    for (operator, name) in operators.zip(text.split(['&', ',', '|'])).filter(|_| !text.is_empty()) {
        if name.is_empty() || name.contains(['(', ')', '[', ']', '*', '!']) {
            return Err(Expected("features joined by `&` or `|`, without brackets or counts"));
        }
        match operator {
            "|" => alternatives.push(vec![name.to_owned()]),
            _ => alternatives.iter_mut().for_each(|it| it.push(name.to_owned())),
        }
    }
    Ok(alternatives)
}
