//! The filename patterns of sbatch(1) and srun(1).

use crate::{Job, JobId};

/// Wider padding is reduced to this, as sbatch(1) specifies.
const WIDTH_MAX: usize = 10;
/// What Slurm substitutes for `%a` outside an array.
const NO_INDEX: u32 = u32::MAX - 1;

/// The values of a pattern's placeholders.
#[derive(Clone, Copy, Debug)]
pub struct FilenameContext<'a> {
    /// `%A`, `%x` and `%u`.
    pub job: &'a Job,
    /// `%j`.
    pub raw_id: JobId,
    /// `%a`.
    pub index: Option<u32>,
    /// `%s`, and the suffix of `%J`. `None` for the main process.
    pub step: Option<u32>,
    /// `%N` is its first label.
    pub host: &'a str,
    /// `%n`.
    pub node: usize,
    /// `%t`.
    pub rank: u32,
}

impl FilenameContext<'_> {
    /// Replaces the placeholders that it knows, and keeps other text. A backslash anywhere disables all replacements.
    pub fn expand(&self, pattern: &str) -> String {
        if pattern.contains('\\') {
            return pattern.replace('\\', "");
        }
        let (mut name, mut rest) = (String::new(), pattern);
        while let Some((before, after)) = rest.split_once('%') {
            let (digits, tail) = after.split_at(after.bytes().take_while(u8::is_ascii_digit).count());
            let width = digits.parse().unwrap_or(0).min(WIDTH_MAX);
            let mut tail = tail.chars();
            let value = tail.next().and_then(|letter| self.value(letter, width));
            name.extend([before, value.as_deref().unwrap_or("%")]);
            rest = if value.is_some() { tail.as_str() } else { after };
        }
        name + rest
    }

    fn value(&self, letter: char, width: usize) -> Option<String> {
        let padded = |number: u64| format!("{number:0width$}");
        Some(match (letter, self.step) {
            ('%', _) => "%".to_owned(),
            ('A', _) => padded(self.job.id),
            ('a', _) => padded(self.index.unwrap_or(NO_INDEX).into()),
            ('J', Some(step)) => format!("{}.{step}", padded(self.raw_id)),
            ('J' | 'j', _) => padded(self.raw_id),
            ('N', _) if self.host.parse::<std::net::IpAddr>().is_ok() => self.host.to_owned(),
            ('N', _) => self.host.split('.').next()?.to_owned(),
            ('n', _) => padded(self.node as u64),
            ('s', Some(step)) => padded(step.into()),
            ('s', None) => "batch".to_owned(),
            ('t', _) => padded(self.rank.into()),
            ('u', _) => self.job.owner.user.clone(),
            ('x', _) => self.job.spec.name.clone(),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_and_padded() {
        let job = Job { id: 12, ..Default::default() };
        let context = FilenameContext {
            job: &job,
            raw_id: 14,
            index: Some(3),
            step: Some(1),
            host: "n1.lan",
            node: 0,
            rank: 5,
        };
        assert_eq!(context.expand("%A_%3a-%j-%J-%N-%t%%j"), "12_003-14-14.1-n1-5%j");
        assert_eq!(context.expand("%99j %é %3"), "0000000014 %é %3");
        assert_eq!(context.expand(r"\%j"), "%j");
    }
}
