//! Parses Google's cluster traces. Resources are fractions of the largest machine, and times are in
//! microseconds.

use serde_json::Value;

use super::tasks::{Event, Tasks};
use super::{Fields, LineError, Sizes, resources};

const US: f64 = 1e6;

/// Parses a line of task_events (13 columns), machine_events (6) or job_events (8, ignored).
pub(super) fn line_2011(tasks: &mut Tasks, line: &str, sizes: Sizes) -> Result<(), LineError> {
    let fields = Fields::new(line, ',');
    match fields.len() {
        13 => {
            let (at, kind) = (fields.number(0, "time")? / US, fields.number(5, "event type")?);
            let index = fields.number(3, "task index")? as u64;
            let needs = needs(
                fields.some_number(9, "CPU request")?,
                fields.some_number(10, "memory request")?,
                sizes,
            );
            let event = match kind as i64 {
                0 => Event::Submit,
                1 => Event::Start,
                2 | 6 => Event::Evict,
                3..=5 => Event::End,
                7 | 8 => return Ok(()),
                _ => return Err(LineError::UnknownEventType2011 { kind }),
            };
            let class = format!("class-{}", fields.text(7));
            tasks.event((fields.text(2), index), event, at, &class, &needs);
        }
        6 => {
            if fields.number(2, "event type")? == 0.0 {
                let has = (fields.some_number(4, "CPUs")?, fields.some_number(5, "memory")?);
                tasks.add_machine(fields.text(1), needs(has.0, has.1, sizes));
            }
        }
        8 => {}
        n => {
            return Err(LineError::ColumnCount {
                expected: "13 columns of task_events or 6 of machine_events",
                found: n,
            });
        }
    }
    Ok(())
}

/// Parses a line of instance_events or machine_events. Lines of collection_events are ignored.
pub(super) fn line_2019(tasks: &mut Tasks, line: &str, sizes: Sizes) -> Result<(), LineError> {
    let value: Value = serde_json::from_str(line).map_err(|source| LineError::Json { source })?;
    let at = number(&value, "time")? / US;
    let kind = number(&value, "type")? as i64;
    let amounts = |field: &str| {
        let of = |name: &str| value.get(field).and_then(|it| it.get(name)).and_then(as_number);
        needs(of("cpus"), of("memory"), sizes)
    };
    if value.get("machine_id").is_some() && value.get("instance_index").is_none() {
        if kind == 1 {
            tasks.add_machine(&value["machine_id"].to_string(), amounts("capacity"));
        }
        return Ok(());
    }
    if value.get("instance_index").is_none() {
        return Ok(());
    }
    let event = match kind {
        0..=2 => Event::Submit,
        3 => Event::Start,
        4 | 8 => Event::Evict,
        5..=7 => Event::End,
        9 | 10 => return Ok(()),
        _ => return Err(LineError::UnknownEventType2019 { kind }),
    };
    let job = number(&value, "collection_id")?.to_string();
    let class = format!("class-{}", number(&value, "scheduling_class").unwrap_or(0.0));
    let index = number(&value, "instance_index")? as u64;
    tasks.event((&job, index), event, at, &class, &amounts("resource_request"));
    Ok(())
}

fn needs(cpus: Option<f64>, mem: Option<f64>, sizes: Sizes) -> String {
    resources(cpus.unwrap_or(0.0) * f64::from(sizes.cpus), mem.unwrap_or(0.0) * f64::from(sizes.mem))
}

fn number(value: &Value, name: &str) -> Result<f64, LineError> {
    value.get(name).and_then(as_number).ok_or_else(|| LineError::MissingNumber { name: name.to_owned() })
}

/// BigQuery exports large numbers as strings.
fn as_number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.parse().ok())
}
