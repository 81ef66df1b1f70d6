//! Slurm's notation for lists of hosts, such as `n[1-3,7],gpu[08-10]`. See `show hostnames` in scontrol(1).

/// The maximum number of hosts that a list expands to.
const HOSTS_MAX: usize = 100_000;
/// The maximum length of a DNS name. See RFC 1035, section 2.3.4.
const HOST_LEN_MAX: usize = 255;

/// Why a text is not a hostlist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum HostlistError {
    #[error("`{0}` is not a hostlist; expected for example n1,n2 or n[1-3,7]")]
    Syntax(String),
    #[error("a hostlist can have at most {HOSTS_MAX} hosts, with names of up to {HOST_LEN_MAX} bytes")]
    TooLong,
}

/// Returns the hosts of a list, in order. Commas or whitespace separate its entries.
///
/// # Errors
/// If brackets are unbalanced or contain anything but ascending ranges, if there are more than 100,000 hosts, or if
/// a name has more than 255 bytes.
pub fn expand(list: &str) -> Result<Vec<String>, HostlistError> {
    let mut is_in_brackets = false;
    let entries = list.split(|it: char| {
        is_in_brackets = it == '[' || (is_in_brackets && it != ']');
        !is_in_brackets && (it == ',' || it.is_whitespace())
    });
    let mut hosts = Vec::new();
    for entry in entries.filter(|it| !it.is_empty()) {
        hosts.extend(expand_entry(entry)?);
        if hosts.len() > HOSTS_MAX {
            return Err(HostlistError::TooLong);
        }
    }
    Ok(hosts)
}

fn expand_entry(entry: &str) -> Result<Vec<String>, HostlistError> {
    let syntax = || HostlistError::Syntax(entry.to_owned());
    if entry.matches('[').count() != entry.matches(']').count() {
        return Err(syntax());
    }
    let (mut hosts, mut rest) = (vec![String::new()], entry);
    while let Some((literal, tail)) = rest.split_once('[') {
        let (ranges, tail) = tail.split_once(']').ok_or_else(syntax)?;
        let ranges: Vec<_> = ranges.split(',').map(Range::parse).collect::<Option<_>>().ok_or_else(syntax)?;
        let numbers = || ranges.iter().flat_map(|range| (range.first..=range.last).map(|it| range.pad(it)));
        let longer = hosts.iter().flat_map(|host| numbers().map(move |it| format!("{host}{literal}{it}")));
        (hosts, rest) = (collect_bounded(longer)?, tail);
    }
    collect_bounded(hosts.into_iter().map(|host| host + rest))
}

fn collect_bounded(hosts: impl Iterator<Item = String>) -> Result<Vec<String>, HostlistError> {
    let checked =
        hosts.enumerate().map(|(n, host)| (n < HOSTS_MAX && host.len() <= HOST_LEN_MAX).then_some(host));
    checked.collect::<Option<_>>().ok_or(HostlistError::TooLong)
}

/// Folds the trailing numbers of adjacent hosts, and keeps their order: `n[3,1-2],m[09-10],solo`.
pub fn fold(hosts: impl IntoIterator<Item: AsRef<str>>) -> String {
    let mut groups: Vec<(String, Vec<Range>)> = Vec::new();
    for host in hosts {
        let host = host.as_ref();
        let (prefix, digits) = host.split_at(host.trim_end_matches(|it: char| it.is_ascii_digit()).len());
        let Some(number) = Range::parse(digits) else {
            groups.push((host.to_owned(), Vec::new()));
            continue;
        };
        let Some((_, ranges)) = groups.last_mut().filter(|it| it.0 == prefix && !it.1.is_empty()) else {
            groups.push((prefix.to_owned(), vec![number]));
            continue;
        };
        match ranges.last_mut().filter(|it| it.last.checked_add(1).is_some_and(|next| it.pad(next) == digits))
        {
            Some(range) => range.last = number.last,
            None => ranges.push(number),
        }
    }
    let entries = groups.iter().map(|(prefix, ranges)| {
        let list = ranges.iter().map(Range::text).collect::<Vec<_>>().join(",");
        if list.contains([',', '-']) { format!("{prefix}[{list}]") } else { format!("{prefix}{list}") }
    });
    entries.collect::<Vec<_>>().join(",")
}

/// Consecutive numbers, padded with zeros to the width of the first.
struct Range {
    first: u64,
    last: u64,
    width: u8,
}

impl Range {
    fn parse(text: &str) -> Option<Range> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let width = first.len().try_into().ok()?;
        Some(Range { first: first.parse().ok()?, last: last.parse().ok()?, width })
            .filter(|it| it.first <= it.last)
    }

    fn pad(&self, number: u64) -> String {
        format!("{number:0width$}", width = usize::from(self.width))
    }

    fn text(&self) -> String {
        let first = self.pad(self.first);
        if self.first == self.last { first } else { format!("{first}-{}", self.pad(self.last)) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lists_are_expanded_and_folded_in_order() {
        let hosts = expand("a[08-10,7],b,c[1-2]x[3-4]").unwrap();
        assert_eq!(hosts.join(" "), "a08 a09 a10 a7 b c1x3 c1x4 c2x3 c2x4");
        assert_eq!(fold(["n3", "n1", "n2", "m09", "m10", "solo"]), "n[3,1-2],m[09-10],solo");
        for list in ["a[1", "a]", "a[]", "a[2-1]", "a[x]", "a[0-99999999999]", "a[0-999]b[0-999]"] {
            assert!(expand(list).is_err(), "{list}");
        }
        assert_eq!(expand(&format!("{}[0-99999]", "a".repeat(1 << 20))), Err(HostlistError::TooLong));
    }

    proptest! {
        #[test]
        fn expanding_inverts_folding(hosts in prop::collection::vec("[ab][0189]{0,2}", 0..12)) {
            prop_assert_eq!(expand(&fold(&hosts)).unwrap(), hosts);
        }
    }
}
