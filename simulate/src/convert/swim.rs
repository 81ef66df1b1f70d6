//! Parses SWIM's traces of Hadoop jobs, which record bytes rather than tasks. A job gets one map task per
//! input block, and one reduce task per shuffled block.

use super::tasks::Tasks;
use super::{Fields, LineError, Sizes, resources};

const MB: f64 = 1e6;

/// Parses a line of a sample (6 columns) or a full trace (10). Only full traces include task run times.
pub(super) fn line(tasks: &mut Tasks, line: &str, sizes: Sizes) -> Result<(), LineError> {
    let fields = Fields::new(line, '\t');
    let (submit, map, reduce) = match fields.len() {
        6 => (fields.number(1, "submit")?, None, None),
        10 => (
            fields.number(5, "submit")?,
            Some(fields.number(7, "map task-seconds")?),
            Some(fields.number(8, "reduce task-seconds")?),
        ),
        n => {
            return Err(LineError::ColumnCount {
                expected: "6 columns of a sample or 10 of a full trace",
                found: n,
            });
        }
    };
    let first = if fields.len() == 6 { 3 } else { 2 };
    let needs = resources(1.0, 1024.0);
    for (n, total) in [(first, map), (first + 1, reduce)] {
        let mb = fields.number(n, "bytes")? / MB;
        let n_tasks = (mb / f64::from(sizes.block.max(1))).ceil();
        // Every job has a map task, but reduce tasks are optional.
        let n_tasks = if n == first { n_tasks.max(1.0) } else { n_tasks };
        if n_tasks > 0.0 {
            let seconds = total.unwrap_or(mb / f64::from(sizes.rate.max(1))) / n_tasks;
            tasks.add(fields.text(0), "hadoop", needs.clone(), submit, &vec![seconds; n_tasks as usize]);
        }
    }
    Ok(())
}
