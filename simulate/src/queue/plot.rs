//! Plots the utilization and the length of the queue under each policy, and what services and jobs hold under each layout.

use mesos_plot::{Area, BLUE, FAINT, GRID, INK, ORANGE, PlotError, Result, short, svg, write};
use plotters::prelude::*;

use super::{PoolOutcome, Replay};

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

/// Renders an SVG document.
///
/// # Errors
/// If the drawing backend fails.
pub fn plot_pool(title: &str, outcomes: &[PoolOutcome; 2]) -> std::result::Result<String, PlotError> {
    svg(|head, body| {
        write(head, title.to_owned(), (0, 0), 26)?;
        for ((name, color), x) in ["services", "jobs"].into_iter().zip(COLORS).zip([0, 140]) {
            head.draw(&Rectangle::new([(x, 40), (x + 12, 52)], color.filled()))?;
            write(head, name.to_owned(), (x + 18, 40), 18)?;
        }
        let (upper, lower) = body.split_vertically(50.percent_height());
        stacked(&upper, &outcomes[0])?;
        stacked(&lower, &outcomes[1])
    })
}

fn stacked(area: &Area<'_>, outcome: &PoolOutcome) -> Result {
    let days = f64::from(outcome.days);
    let caption = format!("{}: {:.1} % utilization", outcome.layout.name(), 100.0 * outcome.utilization());
    let mut chart = ChartBuilder::on(area)
        .margin(10)
        .caption(caption, ("sans-serif", 19).into_font().color(&INK))
        .x_label_area_size(44)
        .y_label_area_size(60)
        .build_cartesian_2d(0.0..days, 0.0..100.0)?;
    chart
        .configure_mesh()
        .max_light_lines(0)
        .bold_line_style(GRID)
        .axis_style(FAINT)
        .label_style(("sans-serif", 17).into_font().color(&INK))
        .x_label_formatter(&|day| short(*day))
        .y_label_formatter(&|percent| short(*percent))
        .x_desc("days")
        .y_desc("allocated CPUs, %")
        .draw()?;
    let chunk_len = outcome.history.len().div_ceil(4 * N_POINTS as usize);
    let n_chunks = outcome.history.len().div_ceil(chunk_len);
    // The jobs lie on top of the services, so their sum is drawn first.
    for (n_layers, color) in [(2, COLORS[1]), (1, COLORS[0])] {
        let points = outcome.history.chunks(chunk_len).enumerate().map(|(n, chunk)| {
            let sum: f64 = chunk.iter().flat_map(|layers| &layers[..n_layers]).sum();
            (days * n as f64 / (n_chunks - 1) as f64, 100.0 * sum / chunk.len() as f64)
        });
        let outline = Vec::from_iter(points.chain([(days, 0.0), (0.0, 0.0)]));
        chart.draw_series([Polygon::new(outline, color.filled())])?;
    }
    Ok(())
}
