//! Counts random points inside the quarter circle, with the fastest instructions of the processor.
//!
//! The points of a run are numbered from 0, in blocks of [`BLOCK`]. The random streams of a block follow from the seed of
//! the run and the number of the block. So a point does not depend on the executor that computes it, and the count of a
//! range is the sum of the counts of its parts.
//!
//! All arithmetic uses integers: a point is a pair of 31-bit coordinates, and one bit of the sum of their squares tells
//! whether it lies outside the circle. Every instruction set gives the same count.

use std::ops::Range;

/// Points of one block. Large, so that setting up the streams takes hardly any time; small enough that a range which starts
/// in the middle of a block costs only microseconds.
pub const BLOCK: u64 = 10_000;

/// Independent streams of a block: point `i` is draw `i / LANES` of stream `i % LANES`. It divides [`BLOCK`], and two
/// AVX-512 registers hold one word of each stream.
const LANES: usize = 16;

/// Draws of each stream in a full block.
const STEPS: u64 = BLOCK / LANES as u64;

/// The odd constant of SplitMix64 (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014).
const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// Counts the points with these numbers that lie inside the quarter circle. An empty or reversed range has none.
pub fn count_inside(seed: u64, points: Range<u64>) -> u64 {
    Kernel::detect().count_inside(seed, points)
}

/// A counting implementation that this CPU supports. All kernels give the same result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kernel(InstructionSet);

/// Private, so that a [`Kernel`] can exist only for instruction sets that the CPU supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InstructionSet {
    /// The target's baseline instruction set: SSE2 on x86-64.
    Baseline,
    /// Four 64-bit lanes per register.
    #[cfg(target_arch = "x86_64")]
    Avx2,
    /// Eight 64-bit lanes per register, and a rotate instruction.
    #[cfg(target_arch = "x86_64")]
    Avx512,
}

impl Kernel {
    /// The fastest kernel for this machine.
    pub fn detect() -> Kernel {
        Kernel::supported().pop().unwrap_or(Kernel(InstructionSet::Baseline))
    }

    /// All kernels for this machine, slowest first.
    pub fn supported() -> Vec<Kernel> {
        #[cfg_attr(not(target_arch = "x86_64"), expect(unused_mut))]
        let mut kernels = vec![Kernel(InstructionSet::Baseline)];
        #[cfg(target_arch = "x86_64")]
        {
            if is_x86_feature_detected!("avx2") {
                kernels.push(Kernel(InstructionSet::Avx2));
            }
            if is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512dq") {
                kernels.push(Kernel(InstructionSet::Avx512));
            }
        }
        kernels
    }

    /// `baseline`, `avx2` or `avx512`.
    pub fn name(self) -> &'static str {
        match self.0 {
            InstructionSet::Baseline => "baseline",
            #[cfg(target_arch = "x86_64")]
            InstructionSet::Avx2 => "avx2",
            #[cfg(target_arch = "x86_64")]
            InstructionSet::Avx512 => "avx512",
        }
    }

    /// [`count_inside`] with this kernel.
    pub fn count_inside(self, seed: u64, points: Range<u64>) -> u64 {
        let mut inside = 0;
        let mut at = points.start;
        while at < points.end {
            let block = at / BLOCK;
            let first = block * BLOCK;
            let end = points.end.min(first.saturating_add(BLOCK));
            inside += if end - at == BLOCK {
                BLOCK - self.outside_in_block(seed, block)
            } else {
                inside_part(seed, block, at - first..end - first)
            };
            at = end;
        }
        inside
    }

    fn outside_in_block(self, seed: u64, block: u64) -> u64 {
        match self.0 {
            InstructionSet::Baseline => outside::<2>(seed, block),
            // SAFETY: only `supported` constructs this variant, after detecting the CPU feature.
            #[cfg(target_arch = "x86_64")]
            InstructionSet::Avx2 => unsafe { outside_avx2(seed, block) },
            // SAFETY: as above.
            #[cfg(target_arch = "x86_64")]
            InstructionSet::Avx512 => unsafe { outside_avx512(seed, block) },
        }
    }
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn outside_avx2(seed: u64, block: u64) -> u64 {
    outside::<8>(seed, block)
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512dq")]
fn outside_avx512(seed: u64, block: u64) -> u64 {
    outside::<16>(seed, block)
}

/// One word of the state of `W` streams.
type Word<const W: usize> = [u64; W];

/// Counts the points of a full block outside the circle, with `W` streams at a time. Their state fits into the registers.
#[inline(always)]
fn outside<const W: usize>(seed: u64, block: u64) -> u64 {
    let mut total = 0;
    for group in 0..LANES / W {
        let mut state: [Word<W>; 4] = [[0; W]; 4];
        for lane in 0..W {
            let words = stream(seed, block, group * W + lane);
            for (word, value) in state.iter_mut().zip(words) {
                word[lane] = value;
            }
        }
        let mut outside: Word<W> = [0; W];
        let [mut s0, mut s1, mut s2, mut s3] = state;
        for _ in 0..STEPS {
            let mut draw: Word<W> = [0; W];
            for l in 0..W {
                (draw[l], [s0[l], s1[l], s2[l], s3[l]]) = next([s0[l], s1[l], s2[l], s3[l]]);
            }
            for l in 0..W {
                outside[l] += is_outside(draw[l]);
            }
        }
        total += outside.iter().sum::<u64>();
    }
    total
}

/// Counts the points `part` of a block inside the circle, one by one. For the two ends of a range.
fn inside_part(seed: u64, block: u64, part: Range<u64>) -> u64 {
    let mut inside = 0;
    for lane in 0..LANES {
        let mut state = stream(seed, block, lane);
        let mut point = lane as u64;
        while point < part.end {
            let draw;
            (draw, state) = next(state);
            if point >= part.start {
                inside += 1 - is_outside(draw);
            }
            point += LANES as u64;
        }
    }
    inside
}

/// The initial state of one stream: four consecutive words of the SplitMix64 sequence that starts at the seed.
///
/// SplitMix64 gives each value once in its period, so at most one word is zero. Xoshiro needs a state that is not all zero.
#[inline(always)]
fn stream(seed: u64, block: u64, lane: usize) -> [u64; 4] {
    // Mixes the seed, so that the sequences of neighbouring seeds do not overlap.
    let start = mix(seed.wrapping_add(GAMMA));
    let stream = block.wrapping_mul(LANES as u64).wrapping_add(lane as u64);
    std::array::from_fn(|word| {
        let n = stream.wrapping_mul(4).wrapping_add(word as u64 + 1);
        mix(start.wrapping_add(n.wrapping_mul(GAMMA)))
    })
}

/// The output function of SplitMix64.
#[inline(always)]
fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// xoshiro256++ (Blackman, Vigna: Scrambled Linear Pseudorandom Number Generators, 2021).
#[inline(always)]
fn next([s0, s1, s2, s3]: [u64; 4]) -> (u64, [u64; 4]) {
    let draw = s0.wrapping_add(s3).rotate_left(23).wrapping_add(s0);
    let (t2, t3) = (s2 ^ s0, s3 ^ s1);
    (draw, [s0 ^ t3, s1 ^ t2, t2 ^ (s1 << 17), t3.rotate_left(45)])
}

/// 1 if the point lies outside the quarter circle of radius 2³¹, otherwise 0.
///
/// The coordinates are the upper and the lower 31 bits. The sum of their squares is below 2⁶³, and bit 62 is set from the
/// radius on. The grid changes π by about 10⁻⁹, which is less than the statistical error of any run below 10¹⁸ points.
#[inline(always)]
fn is_outside(draw: u64) -> u64 {
    let (x, y) = (draw >> 33, draw & 0x7fff_ffff);
    (x * x + y * y) >> 62
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_instruction_set_counts_what_the_plain_loop_counts() {
        for seed in [0, 1, 42, u64::MAX] {
            for block in [0, 1, 1_000_000_007] {
                let plain = inside_part(seed, block, 0..BLOCK);
                for kernel in Kernel::supported() {
                    let points = block * BLOCK..(block + 1) * BLOCK;
                    assert_eq!(kernel.count_inside(seed, points), plain, "{} {seed} {block}", kernel.name());
                }
            }
        }
    }

    #[test]
    fn the_boundary_of_the_circle_is_outside() {
        let r = 1u64 << 31;
        // Coordinates have 31 bits: (r - 1, 0) is the last point inside on the axis.
        assert_eq!(is_outside((r - 1) << 33), 0);
        assert_eq!(is_outside((r - 1) << 33 | 1 << 16), 1);
        assert_eq!(is_outside(u64::MAX), 1);
        assert_eq!(is_outside(0), 0);
    }

    #[test]
    fn results_do_not_change_between_versions() {
        assert_eq!(count_inside(7, 0..1_000_000), EXPECTED_SEED_7);
    }

    /// The result of the first version.
    const EXPECTED_SEED_7: u64 = 784_566;

    #[test]
    fn the_fraction_inside_is_a_quarter_of_pi() {
        let n = 3_000_000u64;
        for seed in 1..=5 {
            let estimate = 4.0 * count_inside(seed, 0..n) as f64 / n as f64;
            assert!((estimate - std::f64::consts::PI).abs() < 4.0 * 1.6421 / (n as f64).sqrt(), "{estimate}");
        }
    }

    #[test]
    fn an_empty_range_counts_nothing() {
        assert_eq!(count_inside(1, 5..5), 0);
        assert_eq!(count_inside(1, Range { start: 9, end: 5 }), 0);
        // The last block is shorter, because it ends at `u64::MAX`.
        assert!(count_inside(1, u64::MAX - 100..u64::MAX) <= 100);
    }

    proptest! {
        #[test]
        fn the_count_of_a_range_is_the_sum_of_its_parts(seed: u64, start in 0u64..50_000, len in 0u64..50_000, cut in 0.0f64..1.0) {
            let (end, middle) = (start + len, start + (len as f64 * cut) as u64);
            let whole = count_inside(seed, start..end);
            prop_assert_eq!(whole, count_inside(seed, start..middle) + count_inside(seed, middle..end));
        }
    }
}
