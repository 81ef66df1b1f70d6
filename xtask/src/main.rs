//! The task runner. `cargo xtask` lists the tasks, and `cargo xtask NAME [ARGUMENT…]` runs one.
//!
//! It is a crate without dependencies, so contributors have nothing to install. See
//! <https://github.com/matklad/cargo-xtask>.

#[cfg(test)]
mod layers;

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

/// A task: a shell script that runs in the root of the repository, with the task's arguments as `"$@"`.
struct Task {
    name: &'static str,
    about: &'static str,
    script: &'static str,
}

/// A task that builds the `mesos` binary and passes it to the `run` script of a test suite.
macro_rules! suite {
    ($name:literal, $directory:literal, $about:literal) => {
        Task {
            name: $name,
            about: $about,
            script: concat!(
                "cargo build --workspace --bin mesos --example cluster; tests/",
                $directory,
                "/run target/debug/mesos \"$@\""
            ),
        }
    };
}

const TASKS: &[Task] = &[
    Task { name: "ci", about: "Run every check (root; installs Debian packages)", script: ".ci/run all" },
    Task {
        name: "lint",
        about: "Check formatting, the scripts, clippy and rustdoc",
        script: "cargo fmt --all --check
                 .ci/lint-scripts
                 cargo clippy --quiet --workspace --all-targets -- -D warnings
                 RUSTDOCFLAGS='-D warnings' cargo doc --quiet --workspace --no-deps --exclude mesos-jvm --lib --example hello",
    },
    Task {
        name: "instructions",
        about: "Compare the instruction counts of the hot paths with their baseline; takes [update] (needs valgrind)",
        // The counts depend on the build settings, so these are the settings of `.ci/run`.
        script: "CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1 \
                 cargo test --workspace --bench instructions -- \"$@\"",
    },
    Task {
        name: "deny",
        about: "Check the licences and sources of dependencies (needs cargo-deny)",
        script: "cargo deny check licenses bans sources",
    },
    Task {
        name: "privileged",
        about: "Run the tests that need root, in their own namespaces",
        script: "tests/privileged/run \"$@\"",
    },
    Task {
        name: "machines",
        about: "Test partitions, stalls, NAT and reboots on networks of machines; takes [FILTER…] (root)",
        script: "tests/privileged/machines/run \"$@\"",
    },
    Task {
        name: "nemesis",
        about: "Inject random faults into a busy cluster; takes [SEEDS [SECONDS]], by default 1-20 120 (root)",
        script: "NEMESIS_SEEDS=${1:-1-20} NEMESIS_SECONDS=${2:-120} \
                 tests/privileged/machines/run nemesis:: --nocapture",
    },
    Task {
        name: "soak",
        about: "Check that the daemons stop growing; takes [JOBS], by default 50000, and deploys once for every 100 (root)",
        script: "SOAK_JOBS=${1:-50000} tests/privileged/machines/run soak:: --nocapture",
    },
    Task {
        name: "long",
        about: "Run the tests that are slow, or need programs such as curl, and all doctests; takes [FILTER…]",
        script: "tests/long \"$@\"",
    },
    Task {
        name: "simulations",
        about: "Run the randomized tests with all their seeds, of which `cargo test` tries a few; takes [SEEDS [FILTER]]",
        script: "cargo test --workspace --no-run
                 SEEDS=${1:-all} cargo test --workspace --lib --test simulated --test actors --test integration --test kills -- $2",
    },
    suite!("clients", "compat/clients", "Test with third-party clients of Mesos and Marathon"),
    suite!("mixed", "compat/mixed", "Test with peers that speak Apache Mesos's wire protocol"),
    suite!("slurm", "compat/slurm", "Test Slurm's commands with submitit, Open MPI and MPICH (root)"),
    suite!("silence", "compat/silence", "Test that idle connections stay open"),
    Task {
        name: "jvm",
        about: "Test libmesos.so with Java frameworks and Spark; takes the path of Spark",
        script: "cargo build --workspace --lib --bin mesos --example cluster
                 tests/compat/jvm/run target/debug/mesos target/debug/libmesos.so \"$@\"",
    },
    suite!("guides", "guides", "Build and run the program of each guide as a package outside the workspace"),
    suite!("reference", "reference", "Compare the book's reference pages with the binary; takes [update]"),
    suite!("ui", "e2e/ui", "Test the web UI in Chromium"),
    suite!("vm", "privileged/vm", "Test on Debian 13 in QEMU; takes [CHECK…] (root)"),
    Task {
        name: "book",
        about: "Check the links of the documentation and run its listings; takes [--long] [PAGE…] (root)",
        script: "cargo test --workspace --no-run; cargo build --workspace
                 tests/privileged/book/run target/debug/mesos \"$@\"",
    },
    Task {
        name: "release",
        about: "Build the static binary, the .deb, the .rpm and checksums; takes [--profile NAME] [--out DIR]",
        script: "packaging/release \"$@\"",
    },
    Task {
        name: "packages",
        about: "Install, upgrade and remove the .deb and the .rpm under systemd in QEMU (root)",
        script: "cargo build; tests/privileged/vm/run target/debug/mesos package_deb package_rpm",
    },
    Task {
        name: "crates",
        about: "Package libprocess, the API and the driver for crates.io, and build each from its archive",
        script: "cargo package -p libprocess-macros -p libprocess -p mesos-api -p mesos-auth -p mesos-detector \
                 -p mesos-driver \"$@\"",
    },
    Task {
        name: "vendor-ui",
        about: "Download the web UI's pinned libraries",
        script: "master/ui/vendor.sh",
    },
];

fn usage() -> String {
    let tasks: Vec<_> = TASKS.iter().map(|task| format!("  {:14}{}", task.name, task.about)).collect();
    format!("Usage: cargo xtask TASK [ARGUMENT…]\n\nTasks:\n{}", tasks.join("\n"))
}

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    let Some(name) = arguments.next().filter(|name| !matches!(name.to_str(), Some("help" | "-h" | "--help")))
    else {
        println!("{}", usage());
        return ExitCode::SUCCESS;
    };
    let Some(task) = TASKS.iter().find(|task| name == task.name) else {
        eprintln!("xtask: unknown task `{}`\n\n{}", name.display(), usage());
        return ExitCode::from(2);
    };
    let mut shell = Command::new("sh");
    shell.args(["-ec", task.script, task.name]).args(arguments);
    // Build scripts watch these variables. If a nested cargo inherited them, it would rebuild dependencies.
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            shell.env_remove(name);
        }
    }
    let error = shell.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).exec();
    eprintln!("xtask: cannot run sh: {error}");
    ExitCode::FAILURE
}
