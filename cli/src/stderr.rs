//! Shadows `eprint!` and `eprintln!` in this crate. The standard macros panic if stderr is closed or full, which replaces
//! the command's exit code with 101. These ignore the error, because there is nowhere left to report it.

macro_rules! eprint {
    ($($argument:tt)*) => {{
        let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($argument)*));
    }};
}

macro_rules! eprintln {
    () => {
        eprint!("\n")
    };
    ($($argument:tt)*) => {
        eprint!("{}\n", format_args!($($argument)*))
    };
}
