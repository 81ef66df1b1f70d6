//! The client commands without the daemons, for a laptop.

fn main() -> std::process::ExitCode {
    mesos_cli::main(&())
}
