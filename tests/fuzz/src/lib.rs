//! The entry point of the fuzz targets.
//!
//! `cargo +nightly fuzz run --fuzz-dir tests/fuzz TARGET` links a target with libFuzzer. Any other build needs neither
//! libFuzzer nor a nightly compiler, and replays saved inputs: `cargo run -p mesos-fuzz --bin TARGET FILE...`.

pub mod schedulers;

/// Defines a target that takes `&[u8]` or `&str`.
#[macro_export]
macro_rules! fuzz_target {
    (|$text:ident: &str| $body:expr) => {
        $crate::fuzz_target!(|bytes: &[u8]| {
            let Ok($text) = std::str::from_utf8(bytes) else { return };
            $body
        });
    };
    (|$bytes:ident: &[u8]| $body:expr) => {
        fn check_input($bytes: &[u8]) {
            $body
        }

        #[cfg(fuzzing)]
        libfuzzer_sys::fuzz_target!(|bytes: &[u8]| check_input(bytes));

        #[cfg(not(fuzzing))]
        fn main() -> std::io::Result<()> {
            std::env::args_os().skip(1).try_for_each(|file| std::fs::read(file).map(|it| check_input(&it)))
        }
    };
}
