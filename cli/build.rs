//! Links development builds at a fixed address.
//!
//! Without optimization, the binary has half a million relocations, which take most of the time of each start, and every task
//! starts it several times. Release builds stay position-independent, so that their addresses are randomized.

// These are dependencies only for their features; see Cargo.toml.
use {simdutf8 as _, syn as _};

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let is = |name, value| std::env::var(name).is_ok_and(|it| it == value);
    let is_static = std::env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|it| it.contains("crt-static"));
    if is("PROFILE", "debug") && is("CARGO_CFG_TARGET_ENV", "gnu") && !is_static {
        println!("cargo:rustc-link-arg=-no-pie");
    }
}
