//! Plots the utilization and the length of the queue under each policy.

use mesos_plot::{Area, BLUE, FAINT, GRID, INK, ORANGE, PlotError, Result, short, svg, write};
use plotters::prelude::*;

use super::Replay;

const N_POINTS: u32 = 80;
const COLORS: [RGBColor; 2] = [BLUE, ORANGE];

/// Renders an SVG document.
///
/// # Errors
/// If the drawing backend fails.
pub fn plot(title: &str, replays: &[Replay; 2]) -> std::result::Result<String, PlotError> {
    svg(|head, body| {
        write(head, title.to_owned(), (0, 0), 26)?;
        for ((replay, color), x) in replays.iter().zip(COLORS).zip([0, 420]) {
            head.draw(&Rectangle::new([(x, 40), (x + 12, 52)], color.filled()))?;
            write(
                head,
                format!("{}: {:.1} % utilization", replay.policy.name(), 100.0 * replay.utilization()),
                (x + 18, 40),
                18,
            )?;
        }
        let (upper, lower) = body.split_vertically(50.percent_height());
        chart(&upper, "allocated CPUs, %", replays, |replay, from, to| {
            100.0 * replay.utilization_during(from, to)
        })?;
        chart(&lower, "waiting jobs", replays, |replay, from, to| {
            replay.runs.iter().filter(|it| (it.submitted..it.start).contains(&from.midpoint(to))).count()
                as f64
        })
    })
}

/// `value` gets the start and the end of an interval, in seconds.
fn chart(area: &Area<'_>, label: &str, replays: &[Replay; 2], value: fn(&Replay, f64, f64) -> f64) -> Result {
    let end = replays.iter().map(Replay::makespan).fold(1.0, f64::max);
    let (unit, unit_secs) = if end < 2.0 * 3600.0 { ("seconds", 1.0) } else { ("hours", 3600.0) };
    let step = end / f64::from(N_POINTS);
    let curves = replays.each_ref().map(|replay| {
        let starts = (0..N_POINTS).map(|n| f64::from(n) * step);
        starts
            .map(|from| ((from + step / 2.0) / unit_secs, value(replay, from, from + step)))
            .collect::<Vec<_>>()
    });
    let top = curves.iter().flatten().map(|point| point.1).fold(1.0, f64::max);
    let mut chart = ChartBuilder::on(area)
        .margin(10)
        .x_label_area_size(44)
        .y_label_area_size(60)
        .build_cartesian_2d(0.0..end / unit_secs, 0.0..top * 1.03)?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .bold_line_style(GRID)
        .axis_style(FAINT)
        .label_style(("sans-serif", 17).into_font().color(&INK))
        .x_label_formatter(&|it| short(*it))
        .y_label_formatter(&|it| short(*it))
        .x_desc(unit)
        .y_desc(label)
        .draw()?;
    for (curve, color) in curves.into_iter().zip(COLORS) {
        chart.draw_series([PathElement::new(curve, color.stroke_width(2))])?;
    }
    Ok(())
}
