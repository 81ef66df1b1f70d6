//! `cargo bench -p mesos-benches --bench spark`: runs a Spark word count over 200 MB of text, on an agent
//! with one CPU and on an agent with two. Prints and plots the time, CPU and memory usage of both runs, and
//! the speedup. Takes a minute (`-- count`). Then compares a Java scheduler with a Rust scheduler (`--
//! drivers`).
//!
//! Needs a JDK, the release build (`cargo build --release --workspace`), and Spark 3.5 in `SPARK_HOME`:
//! `tests/jvm/spark DIRECTORY` downloads it to `DIRECTORY/spark`. The smoke test is skipped without Spark.

mod drivers;
mod job;
mod plot;
mod text;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;

use job::{Run, count, most};
use mesos_benches::daemons::scratch;
use mesos_benches::{Target, daemons, is_full, print_load, row, runs, sized};

fn main() {
    daemons::run(bench)
}

fn bench() -> Result<(), Box<dyn Error>> {
    let Some(spark) = std::env::var_os("SPARK_HOME").map(PathBuf::from) else {
        let missing =
            "SPARK_HOME is not set; `tests/compat/jvm/spark DIRECTORY` downloads Spark to DIRECTORY/spark";
        if is_full() {
            return Err(missing.into());
        }
        println!("skipped: {missing}");
        return Ok(());
    };
    print_load();
    let work = scratch()?;
    let program = work.join("programs.jar");
    compile(&spark, &work, &program)?;
    if runs("count") {
        count_words(&spark, &program, &work.join("text"))?;
    }
    if runs("drivers") {
        let jar = spark.join("jars/mesos-1.4.3-shaded-protobuf.jar");
        drivers::compare(&format!("{}:{}", program.display(), jar.display()))?;
    }
    Ok(())
}

fn count_words(spark: &Path, program: &Path, text: &Path) -> Result<(), Box<dyn Error>> {
    let expected = text::write(text, sized(200_000_000))?;
    let one = count(spark, program, text, 1)?;
    let two = count(spark, program, text, 2)?;
    for run in [&one, &two] {
        if !run.output.contains(&expected) {
            return Err(format!("wrong word count: {} instead of {expected}", run.output).into());
        }
    }
    row("word count with 1 CPU", one.took, "s", Target::AtMost(17.0));
    row("  with 2 CPUs", two.took, "s", Target::AtMost(10.5));
    compare(&one, &two);
    let picture = plot::svg([&one, &two])?;
    if is_full() {
        // Next to the build profile's directory.
        let path = daemons::binary()?.with_file_name("../spark.svg");
        std::fs::write(&path, picture)?;
        println!("drawn: {}", path.canonicalize()?.display());
    }
    Ok(())
}

fn compile(spark: &Path, work: &Path, program: &Path) -> Result<(), Box<dyn Error>> {
    let sources = ["WordCount", "Burst", "Events", "Tasks"]
        .map(|name| format!("{}/../tests/compat/jvm/{name}.java", env!("CARGO_MANIFEST_DIR")));
    let classes = work.join("classes");
    let jars = spark.join("jars/*");
    succeed(Command::new("javac").arg("-nowarn").arg("-d").arg(&classes).arg("-cp").arg(jars).args(sources))?;
    succeed(Command::new("jar").arg("cf").arg(program).arg("-C").arg(&classes).arg("."))
}

fn succeed(command: &mut Command) -> Result<(), Box<dyn Error>> {
    let status = command.status().map_err(|error| format!("cannot run {command:?}: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("{command:?}: {status}").into()) }
}

fn compare(one: &Run, two: &Run) {
    if !is_full() {
        return;
    }
    println!("\n{:<36}{:>12}{:>12}", "", "1 CPU", "2 CPUs");
    let line = |what: &str, unit: &str, value: &dyn Fn(&Run) -> f64| {
        println!("{what:<36}{:>12.1}{:>12.1} {unit}", value(one), value(two));
    };
    line("time", "s", &|run| run.took);
    line("CPUs allocated", "", &|run| most(run.samples.iter().map(|sample| sample.cpus_allocated)));
    line("CPUs used, on average", "", &|run| run.cpu_seconds() / run.took);
    line("CPUs used at most", "", &|run| most(run.cpus_used().map(|it| it.1)));
    line("memory allocated", "MB", &|run| most(run.samples.iter().map(|sample| sample.memory_allocated)));
    line("memory used at most", "MB", &|run| most(run.samples.iter().map(|sample| sample.memory_used)));
    let times = one.took / two.took;
    match times {
        1.1.. => println!("\nTwice the CPUs made it {times:.2} times as fast."),
        _ => println!("\nTwice the CPUs did not make it faster: {times:.2} times as fast."),
    }
}
