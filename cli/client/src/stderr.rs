//! Shadows `eprint!` and `eprintln!` in the commands. The standard macros panic if stderr is closed or full, which replaces
//! the command's exit code with 101. These ignore the error, because there is nowhere left to report it. They also
//! [escape](crate::terminal) the text.

#[macro_export]
macro_rules! eprint {
    ($($argument:tt)*) => {{
        let text = format!($($argument)*);
        let _ = std::io::Write::write_all(&mut std::io::stderr(), $crate::terminal::escaped(&text).as_bytes());
    }};
}

#[macro_export]
macro_rules! eprintln {
    () => {
        $crate::eprint!("\n")
    };
    ($($argument:tt)*) => {
        $crate::eprint!("{}\n", format_args!($($argument)*))
    };
}
