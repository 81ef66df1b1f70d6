//! Draws a bar chart for each metric.

use mesos_benches::Result;
use mesos_benches::plot::date_and_machine;
use mesos_plot::{Area, BLUE, FAINT, GRID, ORANGE, grouped, write};
use plotters::prelude::*;

use crate::{COMMAND, FAILOVER, MEMORY, Metric, Results, SERVICE, TASKS};

/// Pixels.
const ROW: i32 = 34;
const BAR_LEFT: i32 = 130;
const BAR_MAX: f64 = 300.0;

pub(crate) fn draw(results: &Results) -> Result<String> {
    let machine = date_and_machine()?;
    Ok(mesos_plot::svg(|head, body| {
        write(head, "Mesos beside its peers, in one run on one machine".to_owned(), (0, 0), 28)?;
        write(head, machine, (0, 38), 17)?;
        let areas = body.split_by_breakpoints([576], [310, 520]);
        for (area, metric) in areas.iter().zip([COMMAND, TASKS, SERVICE, MEMORY, FAILOVER]) {
            draw_bars(area, metric, results)?;
        }
        write(&areas[5], "What ran".to_owned(), (0, 16), 22)?;
        let mut lines = results
            .notes
            .iter()
            .map(String::as_str)
            .chain(["Slurm and HyperQueue do not run services."])
            .zip(0..);
        lines.try_for_each(|(text, n)| write(&areas[5], text.to_owned(), (0, 52 + 26 * n), 17))
    })?)
}

fn draw_bars(area: &Area<'_>, metric: Metric, results: &Results) -> mesos_plot::Result {
    let mut bars: Vec<_> =
        results.figures.iter().filter(|it| it.0 == metric).map(|it| (it.1, it.2)).collect();
    bars.sort_by(|a, b| if metric == TASKS { b.1.total_cmp(&a.1) } else { a.1.total_cmp(&b.1) });
    let longest = bars.iter().map(|(_, value)| *value).fold(f64::MIN_POSITIVE, f64::max);
    write(area, metric.0.to_owned(), (0, 16), 22)?;
    let better = if metric == TASKS { "more is better" } else { "less is better" };
    area.draw(&Text::new(better, (0, 42), ("sans-serif", 16).into_font().color(&FAINT)))?;
    for ((system, value), n) in bars.into_iter().zip(0..) {
        let (top, right) = (68 + ROW * n, BAR_LEFT + ((BAR_MAX * value / longest) as i32).max(2));
        let color = match system {
            "The floor" => GRID,
            _ if system.starts_with("Mesos") => BLUE,
            _ => ORANGE,
        };
        area.draw(&Rectangle::new([(BAR_LEFT, top), (right, top + ROW - 10)], color.filled()))?;
        write(area, system.to_owned(), (0, top + 6), 18)?;
        let number = match value {
            10.0.. => grouped(value.round() as u64),
            1.0.. => format!("{value:.1}"),
            _ => format!("{value:.2}"),
        };
        write(area, format!("{number} {}", metric.1), (right + 8, top + 6), 18)?;
    }
    Ok(())
}
