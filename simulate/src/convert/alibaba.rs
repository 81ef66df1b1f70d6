//! Parses Alibaba's cluster traces. Times are in seconds.

use super::tasks::Tasks;
use super::{Fields, LineError, Sizes, resources};

/// Parses a line of batch_task (9 columns) or machine_meta (7). `plan_cpu` is in hundredths of a core, and
/// memory in percent of the largest machine.
pub(super) fn line_2018(tasks: &mut Tasks, line: &str, sizes: Sizes) -> Result<(), LineError> {
    let fields = Fields::new(line, ',');
    let mem = |part: Option<f64>| part.unwrap_or(0.0) / 100.0 * f64::from(sizes.mem);
    match fields.len() {
        9 => {
            let (start, end) = (fields.number(5, "start_time")?, fields.number(6, "end_time")?);
            let n_tasks = fields.some_number(1, "instance_num")?.unwrap_or(0.0) as usize;
            if end < start || start <= 0.0 || n_tasks == 0 {
                // The task did not finish within the trace.
                return Ok(());
            }
            let cpus = fields.some_number(7, "plan_cpu")?.unwrap_or(0.0) / 100.0;
            let needs = resources(cpus, mem(fields.some_number(8, "plan_mem")?));
            // The tasks of a job depend on each other, so each is submitted at its recorded start time.
            let job = format!("{}/{}", fields.text(2), fields.text(0));
            tasks.add(&job, "batch", needs, start, &vec![end - start; n_tasks]);
        }
        7 => {
            // A machine has several lines if its state changed.
            if fields.number(1, "time_stamp")? == 0.0 {
                tasks.add_machine(
                    fields.text(0),
                    resources(fields.number(4, "cpu_num")?, mem(fields.some_number(5, "mem_size")?)),
                );
            }
        }
        n => {
            return Err(LineError::ColumnCount {
                expected: "9 columns of batch_task or 7 of machine_meta",
                found: n,
            });
        }
    }
    Ok(())
}

/// Parses a line of the pod list (11 columns) or the node list (5). Skips header lines.
pub(super) fn line_gpu_2023(tasks: &mut Tasks, line: &str, _: Sizes) -> Result<(), LineError> {
    let fields = Fields::new(line, ',');
    if matches!(fields.text(0), "name" | "sn") {
        return Ok(());
    }
    let sized = |cpu_milli: f64, mem: f64, gpus: f64| {
        let gpus = if gpus > 0.0 { format!(";gpus:{gpus}") } else { String::new() };
        resources(cpu_milli / 1000.0, mem) + &gpus
    };
    match fields.len() {
        11 => {
            let needs = sized(
                fields.number(1, "cpu_milli")?,
                fields.number(2, "memory_mib")?,
                fields.number(3, "num_gpu")?,
            );
            let submit = fields.number(8, "creation_time")?;
            let start = fields.some_number(10, "scheduled_time")?;
            if let (Some(start), Some(end)) = (start, fields.some_number(9, "deletion_time")?) {
                tasks.add(
                    fields.text(0),
                    &fields.text(6).to_ascii_lowercase(),
                    needs,
                    submit,
                    &[end - start],
                );
            }
        }
        5 => {
            let has = sized(
                fields.number(1, "cpu_milli")?,
                fields.number(2, "memory_mib")?,
                fields.number(3, "gpu")?,
            );
            tasks.add_machine(fields.text(0), has);
        }
        n => return Err(LineError::ColumnCount { expected: "11 columns of pods or 5 of nodes", found: n }),
    }
    Ok(())
}
