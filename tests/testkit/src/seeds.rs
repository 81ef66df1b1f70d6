//! How many seeds a randomized test tries.
//!
//! | variable | seeds |
//! | --- | --- |
//! | none | a few, so that `cargo test` stays quick |
//! | `SEEDS=all` | the test's full number, as in `cargo xtask simulations` |
//! | `SEEDS=10000` | that many |
//! | `SEED=17` | only that one, to replay a failure |

use std::env;
use std::ops::Range;

/// Returns the number of seeds, cases or rounds: by default `few`, and `all` with `SEEDS=all`.
///
/// # Panics
/// If `SEEDS` is neither `all` nor a number.
pub fn n_seeds(few: u32, all: u32) -> u32 {
    match env::var("SEEDS").as_deref() {
        Err(_) => few,
        Ok("all") => all,
        Ok(number) => number.parse().expect("SEEDS is `all` or a number"),
    }
}

/// Returns the first [`n_seeds`] seeds, or the one that `SEED` names.
///
/// # Panics
/// If `SEED` or `SEEDS` is invalid.
pub fn seeds(few: u32, all: u32) -> Range<u64> {
    let Ok(seed) = env::var("SEED") else { return 0..n_seeds(few, all).into() };
    let seed: u64 = seed.parse().expect("SEED is a number");
    seed..seed + 1
}
