//! Draws a bar chart for each metric.

use mesos_benches::Result;
use mesos_benches::plot::date_and_machine;
use mesos_plot::{Area, BLUE, FAINT, GRID, ORANGE, grouped, write};
use plotters::prelude::*;

use crate::{
    COMMAND, DEPLOY, FAILOVER, MEMORY, Metric, Results, SCALE, SERVICE, STACK_MEMORY, TASKS, UPDATE,
};

/// Pixels.
const ROW: i32 = 25;
const BAR_LEFT: i32 = 140;
const BAR_MAX: f64 = 135.0;

pub(crate) fn draw(results: &Results) -> Result<String> {
    let machine = date_and_machine()?;
    Ok(mesos_plot::svg(|head, body| {
        write(head, "Mesos beside its peers, in one run on one machine".to_owned(), (0, 0), 28)?;
        write(head, machine, (0, 38), 17)?;
        let (charts, notes) = body.split_vertically(580);
        let areas = charts.split_by_breakpoints([384, 768], [150, 400]);
        let metrics = [DEPLOY, SCALE, UPDATE, COMMAND, TASKS, STACK_MEMORY, SERVICE, MEMORY, FAILOVER];
        for (area, metric) in areas.iter().zip(metrics) {
            draw_bars(area, metric, results)?;
        }
        for (text, n) in results.notes.iter().zip(0..) {
            write(&notes, text.clone(), (0, 21 * n), 16)?;
        }
        Ok(())
    })?)
}

fn draw_bars(area: &Area<'_>, metric: Metric, results: &Results) -> mesos_plot::Result {
    let mut bars: Vec<_> = (results.figures.iter())
        .filter(|figure| figure.metric == metric)
        .map(|figure| (figure.system, figure.samples.median()))
        .collect();
    bars.sort_by(|a, b| if metric == TASKS { b.1.total_cmp(&a.1) } else { a.1.total_cmp(&b.1) });
    let longest = bars.iter().map(|(_, value)| *value).fold(f64::MIN_POSITIVE, f64::max);
    write(area, metric.0.to_owned(), (0, 12), 20)?;
    let better = if metric == TASKS { "more is better" } else { "less is better" };
    area.draw(&Text::new(better, (0, 34), ("sans-serif", 15).into_font().color(&FAINT)))?;
    for ((system, value), n) in bars.into_iter().zip(0..) {
        let (top, right) = (56 + ROW * n, BAR_LEFT + ((BAR_MAX * value / longest) as i32).max(2));
        let color = match system {
            "The floor" => GRID,
            _ if system.starts_with("Mesos") => BLUE,
            _ => ORANGE,
        };
        area.draw(&Rectangle::new([(BAR_LEFT, top), (right, top + ROW - 7)], color.filled()))?;
        write(area, system.to_owned(), (0, top + 3), 17)?;
        let number = match value {
            10.0.. => grouped(value.round() as u64),
            1.0.. => format!("{value:.1}"),
            _ => format!("{value:.2}"),
        };
        write(area, format!("{number} {}", metric.1), (right + 8, top + 3), 17)?;
    }
    Ok(())
}
