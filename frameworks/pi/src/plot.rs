//! Plots the convergence of the estimate as SVG: the estimate against the number of points, and below it the
//! error.

use std::f64::consts::PI;
use std::ops::Range;

use mesos_plot::{
    Area, BLUE, FAINT, GRID, INK, ORANGE, PlotError, Result, grouped, short, svg as picture, write,
};
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

use super::kernel::count_inside;
use super::{Estimate, Summary};

/// Plotted estimates per decade of points.
const PER_DECADE: f64 = 60.0;
/// Maximum number of points to recompute locally for the start of the curve, which the first task did not
/// report.
const COUNTED_MAX: u64 = 4_000_000;
/// The standard error of the estimate after one point. It falls with the square root of the number of points.
const ERROR_OF_ONE: f64 = 1.642;

type Chart<'a, 'b> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<RangedCoordf64, RangedCoordf64>>;

/// Renders the plot as an SVG document. `seed` must be the run's seed.
///
/// # Errors
///
/// Returns `PlotError` if drawing fails.
pub fn svg(seed: u64, summary: &Summary) -> std::result::Result<String, PlotError> {
    let curve = curve(seed, &summary.steps);
    let log = |points: u64| (points as f64).log10();
    let from = curve.first().map_or(0.0, |first| log(first.points));
    let xs = from..log(summary.estimate.points).max(from + 1.0);
    picture(|head, body| {
        write(head, "How random points find π".to_owned(), (8, 0), 26)?;
        let Estimate { points, .. } = summary.estimate;
        write(head, format!("{} after {} points", summary.estimate, grouped(points)), (8, 40), 17)?;
        let (estimates, errors) = body.split_vertically(440);
        draw_estimates(&estimates, &curve, xs.clone())?;
        draw_errors(&errors, &curve, xs)
    })
}

/// Returns cumulative estimates, evenly spaced on a log scale. Points are determined by the seed, so the
/// first ones can be recomputed here.
fn curve(seed: u64, steps: &[Estimate]) -> Vec<Estimate> {
    let first = steps.first().map_or(0, |first| first.points);
    let mut counted = Estimate { inside: 0, points: 0 };
    let mut curve = Vec::new();
    let evenly = (0..).map(|n| 10f64.powf(2.0 + f64::from(n) / PER_DECADE) as u64);
    for points in evenly.take_while(|points| *points < first.min(COUNTED_MAX)) {
        if points > counted.points {
            counted.inside += count_inside(seed, counted.points..points);
            counted.points = points;
            curve.push(counted);
        }
    }
    let mut next = 0.0;
    for (n, step) in steps.iter().enumerate() {
        let at = (step.points as f64).log10() * PER_DECADE;
        if at >= next || n + 1 == steps.len() {
            curve.push(*step);
            next = at + 1.0;
        }
    }
    curve
}

/// The expected error after 10^`x` points.
fn expected(x: f64) -> f64 {
    ERROR_OF_ONE / 10f64.powf(x / 2.0)
}

fn draw_estimates(area: &Area<'_>, curve: &[Estimate], xs: Range<f64>) -> Result {
    let reach = 3.0 * expected(xs.start);
    let ys = PI - reach..PI + reach;
    let caption = "estimate, and where two of three estimates are expected";
    let mut chart = chart(area, xs.clone(), ys.clone(), caption, &|y| format!("{y:.2}"))?;
    let steps = (0..=100).map(|n| xs.start + (xs.end - xs.start) * f64::from(n) / 100.0);
    let edge = |sign: f64| move |x: f64| (x, (PI + sign * expected(x)).clamp(PI - reach, PI + reach));
    let funnel: Vec<_> = steps.clone().map(edge(1.0)).chain(steps.rev().map(edge(-1.0))).collect();
    chart.draw_series([Polygon::new(funnel, BLUE.mix(0.12).filled())])?;
    chart.draw_series(LineSeries::new([(xs.start, PI), (xs.end, PI)], FAINT.stroke_width(1)))?;
    let line = curve.iter().map(|it| ((it.points as f64).log10(), it.pi().clamp(ys.start, ys.end)));
    chart.draw_series(LineSeries::new(line, BLUE.stroke_width(2)))?;
    Ok(())
}

fn draw_errors(area: &Area<'_>, curve: &[Estimate], xs: Range<f64>) -> Result {
    // Clamp the error: an estimate may be exact by chance, and zero has no logarithm.
    let (most, least) = (expected(xs.start).log10() + 0.5, expected(xs.end).log10() - 1.5);
    let caption = "distance from π, and its expected size";
    let mut chart = chart(area, xs.clone(), least..most, caption, &power_of_ten)?;
    let ends = [xs.start, xs.end].map(|x| (x, expected(x).log10()));
    chart.draw_series(LineSeries::new(ends, FAINT.stroke_width(1)))?;
    let error = |it: &Estimate| (it.pi() - PI).abs().log10().clamp(least, most);
    let line = curve.iter().map(|it| ((it.points as f64).log10(), error(it)));
    chart.draw_series(LineSeries::new(line, ORANGE.stroke_width(2)))?;
    Ok(())
}

/// Formats an axis label: `0.01` for -2, and nothing for non-integer powers.
fn power_of_ten(power: &f64) -> String {
    let decimals = (-power.round()).max(0.0) as usize;
    if is_whole(*power) { format!("{:.decimals$}", 10f64.powf(power.round())) } else { String::new() }
}

fn is_whole(number: f64) -> bool {
    (number - number.round()).abs() < 1e-6
}

/// An empty chart over the logarithm of the number of points.
fn chart<'a, 'b>(
    area: &'a Area<'b>,
    xs: Range<f64>,
    ys: Range<f64>,
    caption: &str,
    label: &dyn Fn(&f64) -> String,
) -> Result<Chart<'a, 'b>> {
    let mut chart = ChartBuilder::on(area)
        .margin_top(30)
        .margin_right(8)
        .x_label_area_size(30)
        .y_label_area_size(64)
        .build_cartesian_2d(xs, ys)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .bold_line_style(GRID)
        .light_line_style(TRANSPARENT)
        .axis_style(FAINT)
        .label_style(("sans-serif", 13).into_font().color(&FAINT))
        .x_label_formatter(&|x| if is_whole(*x) { short(10f64.powf(x.round())) } else { String::new() })
        .y_label_formatter(&|y| label(y))
        .x_labels(12)
        .y_labels(6)
        .draw()?;
    write(area, caption.to_owned(), (8, 8), 15)?;
    let unit = ("sans-serif", 13).into_font().color(&INK);
    let (width, height) = area.dim_in_pixel();
    area.draw(&Text::new("points", (width as i32 - 52, height as i32 - 44), unit))?;
    Ok(chart)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn summary(ends: &[u64]) -> Summary {
        let steps: Vec<_> =
            ends.iter().map(|end| Estimate { inside: count_inside(1, 0..*end), points: *end }).collect();
        let estimate = *steps.last().unwrap();
        Summary { estimate, steps, tasks: 1, tasks_failed: 0, elapsed: Duration::ZERO }
    }

    #[test]
    fn runs_of_any_size_are_drawn() {
        for ends in [&[1][..], &[9, 10], &[100_000, 200_000, 300_000]] {
            let text = svg(1, &summary(ends)).unwrap();
            assert!(text.contains("<polyline") && !text.contains("NaN") && !text.contains("inf"), "{ends:?}");
            if let Ok(path) = std::env::var("PLOT_OUT") {
                std::fs::write(path, text).unwrap();
            }
        }
    }

    #[test]
    fn the_beginning_is_counted_again() {
        let curve = curve(1, &summary(&[1_000, 2_000]).steps);
        assert!(curve.len() > 50 && curve.is_sorted_by_key(|it| it.points));
        let whole = |it: &Estimate| it.inside == count_inside(1, 0..it.points);
        assert!(curve.iter().all(whole));
    }
}
