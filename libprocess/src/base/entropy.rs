//! Random numbers from the operating system, for the few values that must not depend on a seed.

use rand::CryptoRng;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;

/// Returns a generator that calls getrandom(2) for every value. Like `HashMap::new`, it panics if the kernel provides
/// no random numbers.
pub(crate) fn os_rng() -> impl CryptoRng {
    UnwrapErr(SysRng)
}
