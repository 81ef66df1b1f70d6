//! The result for a range of lines: counts, the first malformed lines, and a sample to draw.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::landings::Landings;
use super::parabola::{MalformedLine, Parabola, Side};

/// Maximum number of malformed lines reported individually. The rest are only counted.
pub(super) const N_MALFORMED_MAX: usize = 20;
/// Maximum number of trajectories sampled for the plot.
pub(super) const N_SAMPLE_MAX: usize = 96;

/// The result for a range of lines. The tallies of consecutive ranges add up to exactly the tally of the whole file, with
/// the same sample, however the file was split.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tally {
    /// Lines read, blank and malformed ones included.
    pub lines: u64,
    /// Particles that land left of the origin.
    pub left: u64,
    /// Particles that land right of the origin, or at it.
    pub right: u64,
    /// Particles that never land.
    pub never: u64,
    /// Lines that are not a parabola.
    pub malformed: u64,
    /// The first malformed lines.
    pub first_malformed: Vec<Malformed>,
    /// The histogram of landing positions.
    pub landings: Landings,
    /// A sample of the particles that land.
    pub sample: Sample,
}

/// A line that is not a parabola.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Malformed {
    /// The number of the line within the range, from 0.
    pub line: u64,
    /// Why the line is malformed.
    pub reason: String,
}

impl Tally {
    /// Adds the line that starts at byte `offset` of the file. Blank lines are only counted.
    pub fn line(&mut self, offset: u64, line: &[u8]) {
        // A spreadsheet saves an empty row as its separators.
        if line.iter().all(|byte| byte.is_ascii_whitespace() || b",;".contains(byte)) {
            self.lines += 1;
            return;
        }
        match Parabola::parse(line) {
            Ok(parabola) => {
                self.lines += 1;
                self.particle(offset, parabola);
            }
            Err(error) => self.malformed(&error),
        }
    }

    /// Adds a malformed line.
    pub fn malformed(&mut self, error: &MalformedLine) {
        if self.first_malformed.len() < N_MALFORMED_MAX {
            self.first_malformed.push(Malformed { line: self.lines, reason: error.to_string() });
        }
        self.malformed += 1;
        self.lines += 1;
    }

    fn particle(&mut self, offset: u64, parabola: Parabola) {
        match parabola.side() {
            Side::Left => self.left += 1,
            Side::Right => self.right += 1,
            Side::Never => self.never += 1,
        }
        if let Some(x) = parabola.landing() {
            self.landings.record(x);
            self.sample.offer(offset, parabola);
        }
    }

    /// Adds the tally of the next range.
    pub fn append(&mut self, next: &Tally) {
        let room = N_MALFORMED_MAX.saturating_sub(self.first_malformed.len());
        let renumbered = next.first_malformed.iter().take(room).map(|malformed| Malformed {
            line: malformed.line.saturating_add(self.lines),
            reason: malformed.reason.clone(),
        });
        self.first_malformed.extend(renumbered);
        for (mine, theirs) in [
            (&mut self.lines, next.lines),
            (&mut self.left, next.left),
            (&mut self.right, next.right),
            (&mut self.never, next.never),
            (&mut self.malformed, next.malformed),
        ] {
            *mine = mine.saturating_add(theirs);
        }
        self.landings.merge(&next.landings);
        self.sample.merge(&next.sample);
    }

    /// Returns the number of particles, that is, of lines that are a parabola.
    pub fn particles(&self) -> u64 {
        self.left.saturating_add(self.right).saturating_add(self.never)
    }
}

/// A sample of trajectories, selected by the hash of each line's offset. It is pseudorandom, but independent
/// of how the file was split.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    /// The trajectories with the smallest hashes, by hash and offset.
    chosen: BTreeMap<(u64, u64), Parabola>,
}

impl Sample {
    /// Adds the particle whose line starts at byte `offset`, if its hash is small enough.
    pub fn offer(&mut self, offset: u64, parabola: Parabola) {
        let key = (hash(offset), offset);
        if self.chosen.len() >= N_SAMPLE_MAX {
            match self.chosen.last_key_value() {
                Some((last, _)) if key < *last => self.chosen.pop_last(),
                _ => return,
            };
        }
        self.chosen.insert(key, parabola);
    }

    /// Merges two samples.
    pub fn merge(&mut self, other: &Sample) {
        for (offset, parabola) in other.iter() {
            self.offer(offset, parabola);
        }
    }

    /// The chosen particles and the offsets of their lines, ordered by hash.
    pub fn iter(&self) -> impl Iterator<Item = (u64, Parabola)> {
        self.chosen.iter().map(|((_, offset), parabola)| (*offset, *parabola))
    }
}

/// The output function of SplitMix64: each bit of the offset changes half the bits of the hash.
fn hash(offset: u64) -> u64 {
    let mut z = offset.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
