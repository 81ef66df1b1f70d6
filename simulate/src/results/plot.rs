//! Plots outcomes side by side as SVG. All columns share the same axes.

use plotters::coord::Shift;
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

use super::Outcome;

/// The width and height of a chart in pixels. `HEAD` is the height of each column's heading.
const CHART: (u32, u32) = (640, 250);
const HEAD: u32 = 90;
const MARGIN: u32 = 20;
/// The number of points in a CDF curve.
const N_POINTS: usize = 300;
/// Maximum number of legend entries that fit below the title.
const LEGEND_ENTRIES_MAX: usize = 8;

const PAPER: RGBColor = RGBColor(252, 252, 250);
const INK: RGBColor = RGBColor(38, 43, 51);
const FAINT: RGBColor = RGBColor(122, 128, 138);
const GRID: RGBColor = RGBColor(228, 229, 231);
/// The first colors are distinguishable for color-blind readers.
const COLORS: [RGBColor; 8] = [
    RGBColor(34, 104, 172),
    RGBColor(214, 110, 22),
    RGBColor(24, 140, 110),
    RGBColor(170, 60, 120),
    RGBColor(120, 160, 220),
    RGBColor(190, 160, 20),
    RGBColor(90, 90, 100),
    RGBColor(200, 60, 50),
];

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Result<T = ()> = std::result::Result<T, DrawingAreaErrorKind<std::io::Error>>;

/// The plot could not be rendered.
#[derive(Debug, thiserror::Error)]
#[error("could not draw the plot: {0}")]
pub struct PlotError(String);

/// One curve: its points and its color index.
type Curve = (Vec<(f64, f64)>, usize);

/// A chart's caption, and the function that extracts its curves from an outcome.
struct Panel {
    caption: &'static str,
    curves: fn(&Outcome) -> Vec<Curve>,
    /// Whether the y values are fractions from 0 to 1.
    is_fraction: bool,
}

const PANELS: [Panel; 5] = [
    Panel { caption: "dominant share of each framework", curves: shares, is_fraction: true },
    Panel { caption: "utilization of each resource", curves: used, is_fraction: true },
    Panel { caption: "CDF of task wait time", curves: waits, is_fraction: true },
    Panel { caption: "CDF of job completion time", curves: completions, is_fraction: true },
    Panel { caption: "offers: used, and declined (pale)", curves: offers, is_fraction: false },
];

/// Renders an SVG document with one column per outcome.
///
/// # Errors
///
/// Fails if the drawing backend fails.
pub fn plot(outcomes: &[(String, Outcome)]) -> std::result::Result<String, PlotError> {
    let mut text = String::new();
    let n_columns = outcomes.len().max(1) as u32;
    let size = (CHART.0 * n_columns + 2 * MARGIN, HEAD + CHART.1 * PANELS.len() as u32 + 2 * MARGIN);
    draw(&SVGBackend::with_string(&mut text, size).into_drawing_area(), outcomes)
        .map_err(|error| PlotError(error.to_string()))?;
    Ok(text)
}

fn draw(root: &Area<'_>, outcomes: &[(String, Outcome)]) -> Result {
    root.fill(&PAPER)?;
    let columns = root.margin(MARGIN, MARGIN, MARGIN, MARGIN).split_evenly((1, outcomes.len().max(1)));
    for (column, (label, outcome)) in columns.iter().zip(outcomes) {
        let (head, body) = column.split_vertically(HEAD);
        heading(&head, label, outcome)?;
        for (area, panel) in body.split_evenly((PANELS.len(), 1)).iter().zip(&PANELS) {
            let all = outcomes.iter().flat_map(|(_, other)| (panel.curves)(other));
            let extent = all
                .flat_map(|(points, _)| points)
                .fold((0.0f64, 0.0f64), |(x, y), point| (x.max(point.0), y.max(point.1)));
            chart(area, panel, outcome, extent)?;
        }
    }
    root.present()
}

fn heading(area: &Area<'_>, label: &str, outcome: &Outcome) -> Result {
    let title = [outcome.title.as_str(), label].into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>();
    write(area, title.join(": "), (4, 0), 20)?;
    let frameworks = outcome.frameworks.iter().map(|framework| framework.name.as_str());
    names(area, frameworks, 34)?;
    names(area, outcome.used.iter().map(|(name, _)| name.as_str()), 58)
}

fn names<'a>(area: &Area<'_>, names: impl Iterator<Item = &'a str>, y: i32) -> Result {
    let mut x = 4;
    for (n, name) in names.take(LEGEND_ENTRIES_MAX).enumerate() {
        area.draw(&Rectangle::new([(x, y + 4), (x + 10, y + 14)], color(n).filled()))?;
        write(area, name.to_owned(), (x + 15, y), 15)?;
        x += 32 + 8 * name.chars().count() as i32;
    }
    Ok(())
}

fn write(area: &Area<'_>, text: String, at: (i32, i32), size: u32) -> Result {
    area.draw(&Text::new(text, at, ("sans-serif", size).into_font().color(&INK)))
}

fn chart(area: &Area<'_>, panel: &Panel, outcome: &Outcome, (most_x, most_y): (f64, f64)) -> Result {
    let is_time = panel.is_fraction;
    let (unit, name) = if is_time { unit(most_x) } else { (1.0, "") };
    let xs = 0.0..(most_x / unit).max(f64::MIN_POSITIVE);
    let ys = 0.0..if panel.is_fraction { 1.02 } else { (most_y * 1.05).max(1.0) };
    let mut chart = ChartBuilder::on(area)
        .margin(6)
        .margin_right(24)
        .caption(panel.caption, ("sans-serif", 15).into_font().color(&INK))
        .x_label_area_size(34)
        .y_label_area_size(56)
        .build_cartesian_2d(xs, ys)?;
    let mut mesh = chart.configure_mesh();
    mesh.bold_line_style(GRID).light_line_style(TRANSPARENT).axis_style(FAINT).x_labels(8).y_labels(6);
    mesh.label_style(("sans-serif", 12).into_font().color(&FAINT));
    match is_time {
        true => mesh.x_desc(name).draw()?,
        false => mesh.disable_x_mesh().x_labels(0).draw()?,
    }
    for (points, n) in (panel.curves)(outcome) {
        let points = points.into_iter().map(|(x, y)| (x / unit, y));
        if is_time {
            chart.draw_series(LineSeries::new(points, color(n).stroke_width(2)))?;
        } else {
            bars(&mut chart, points.collect(), n)?;
        }
    }
    Ok(())
}

type Chart<'a, 'b> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<RangedCoordf64, RangedCoordf64>>;

/// Draws a framework's offers: a pale bar for all offers, overlaid with a solid bar for the used offers.
fn bars(chart: &mut Chart<'_, '_>, points: Vec<(f64, f64)>, n: usize) -> Result {
    for (nth, (x, y)) in points.into_iter().enumerate() {
        let style = if nth == 0 { color(n).mix(0.3).filled() } else { color(n).filled() };
        chart.draw_series([Rectangle::new([(x - 0.85, 0.0), (x - 0.15, y)], style)])?;
    }
    Ok(())
}

fn color(n: usize) -> RGBColor {
    COLORS[n % COLORS.len()]
}

/// A suitable time unit for an axis of this length, as seconds per unit and name.
fn unit(seconds: f64) -> (f64, &'static str) {
    match seconds {
        s if s > 4.0 * 86_400.0 => (86_400.0, "days"),
        s if s > 3.0 * 3600.0 => (3600.0, "hours"),
        s if s > 300.0 => (60.0, "minutes"),
        _ => (1.0, "seconds"),
    }
}

fn shares(outcome: &Outcome) -> Vec<Curve> {
    let of = |n: usize| outcome.samples.iter().map(|it| (it.at, it.shares[n])).collect();
    (0..outcome.frameworks.len()).map(|n| (of(n), n)).collect()
}

fn used(outcome: &Outcome) -> Vec<Curve> {
    let of = |n: usize| outcome.samples.iter().map(|it| (it.at, it.used[n])).collect();
    (0..outcome.used.len()).map(|n| (of(n), n)).collect()
}

fn waits(outcome: &Outcome) -> Vec<Curve> {
    outcome.frameworks.iter().enumerate().map(|(n, it)| (cdf(&it.waits), n)).collect()
}

fn completions(outcome: &Outcome) -> Vec<Curve> {
    outcome.frameworks.iter().enumerate().map(|(n, it)| (cdf(&it.completions), n)).collect()
}

fn offers(outcome: &Outcome) -> Vec<Curve> {
    let of = |n: usize, offered: u64, used: u64| {
        let x = (n + 1) as f64;
        (vec![(x, offered as f64), (x, used as f64)], n)
    };
    let frameworks = outcome.frameworks.iter().enumerate();
    frameworks.map(|(n, it)| of(n, it.n_offers, it.n_offers - it.n_refused)).collect()
}

/// The empirical CDF of `values`, downsampled to about `N_POINTS` points.
fn cdf(values: &[f64]) -> Vec<(f64, f64)> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let Some(last) = sorted.len().checked_sub(1) else { return Vec::new() };
    let at = |n: usize| {
        let index = last * n / N_POINTS;
        (sorted[index], (index + 1) as f64 / sorted.len() as f64)
    };
    std::iter::once((0.0, 0.0)).chain((0..=N_POINTS).map(at)).collect()
}
