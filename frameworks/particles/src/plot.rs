//! Draws the result as SVG: a sample of trajectories, and below it a histogram of all landings.

use std::ops::Range;

use mesos_plot::{
    Area, BLUE as LEFT, FAINT, GRID, ORANGE as RIGHT, PlotError, Result, grouped, short, svg as picture,
    write,
};
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::parabola::{Parabola, Side};
use super::tally::Tally;

const LEFT_AXIS: u32 = 64;
const N_BINS: usize = 120;
/// Line segments of one trajectory.
const N_STEPS: usize = 160;

/// Larger heights are not drawn: the drawing library would need very long to place the labels of the axis.
const HEIGHT_MAX: f64 = 1e12;

type Chart<'a, 'b> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<RangedCoordf64, RangedCoordf64>>;

/// Renders the plot as an SVG document.
///
/// # Errors
///
/// Returns `PlotError` if drawing fails.
pub fn svg(tally: &Tally) -> std::result::Result<String, PlotError> {
    picture(|head, body| {
        heading(head, tally)?;
        let (flights, landings) = body.split_vertically(440);
        let xs = horizontal_extent(tally);
        draw_flights(&flights, tally, xs.clone())?;
        draw_landings(&landings, tally, xs)
    })
}

fn heading(area: &Area<'_>, tally: &Tally) -> Result {
    write(area, "Where the particles come down".to_owned(), (8, 0), 26)?;
    let share = |n: u64| 100.0 * n as f64 / tally.particles().max(1) as f64;
    let mut x = 8;
    for (label, count, color) in
        [("left", tally.left, &LEFT), ("right", tally.right, &RIGHT), ("never", tally.never, &FAINT)]
    {
        let entry = format!("{label} {} ({:.1} %)", grouped(count), share(count));
        area.draw(&Circle::new((x + 6, 49), 5, color.filled()))?;
        let width = entry.chars().count() as i32 * 9;
        write(area, entry, (x + 18, 40), 17)?;
        x += 50 + width;
    }
    Ok(())
}

fn draw_flights(area: &Area<'_>, tally: &Tally, xs: Range<f64>) -> Result {
    let shown = tally.sample.iter().count();
    let caption = match is_sample_complete(tally) {
        true => "all trajectories that land".to_owned(),
        false => format!("{shown} of the trajectories that land, chosen at random"),
    };
    let mut chart = chart(area, xs.clone(), vertical_extent(tally, &xs), &caption, "height")?;
    for (_, parabola) in tally.sample.iter() {
        let (Some((from, to)), color) = (parabola.roots(), color_of(parabola.side())) else { continue };
        // A straight line has one root: draws it from the origin to there.
        let from = if parabola.a == 0.0 { 0.0 } else { from };
        let window = (xs.clone(), vertical_extent(tally, &xs));
        for piece in visible_pieces(&parabola, from.min(to)..from.max(to), &window) {
            chart.draw_series(LineSeries::new(piece, color.mix(0.42).stroke_width(1)))?;
        }
    }
    let landed = tally.sample.iter().filter_map(|(_, it)| Some((it.landing()?, it.side())));
    let marks = landed.filter(|(x, _)| xs.contains(x));
    chart.draw_series(marks.map(|(x, side)| Circle::new((x, 0.0), 3, color_of(side).filled())))?;
    Ok(())
}

/// Returns whether the sample has every particle that lands.
fn is_sample_complete(tally: &Tally) -> bool {
    tally.sample.iter().count() as u64 == tally.landings.total()
}

/// Returns the height of each of `n_bins` bars over `side`: a count if the sample is complete, and otherwise a density.
fn heights(tally: &Tally, side: &Range<f64>, n_bins: usize) -> Vec<f64> {
    let width = (side.end - side.start) / n_bins as f64;
    if !is_sample_complete(tally) {
        // Landings per unit of length: the bars of the two sides differ a little in width.
        return tally.landings.resample(side.start, side.end, n_bins).iter().map(|it| it / width).collect();
    }
    // The histogram would spread a single landing over several bars.
    let mut counts = vec![0.0; n_bins];
    for x in tally.sample.iter().filter_map(|(_, it)| it.landing()).filter(|x| side.contains(x)) {
        counts[(((x - side.start) / width) as usize).min(n_bins - 1)] += 1.0;
    }
    counts
}

fn draw_landings(area: &Area<'_>, tally: &Tally, xs: Range<f64>) -> Result {
    // Separate bins for each side, so that no bar crosses the origin.
    let n_left = ((N_BINS as f64 * -xs.start / (xs.end - xs.start)).round() as usize).clamp(1, N_BINS - 1);
    let sides = [(xs.start..0.0, n_left, LEFT), (0.0..xs.end, N_BINS - n_left, RIGHT)];
    let bars: Vec<(Range<f64>, f64, RGBColor)> = sides
        .into_iter()
        .flat_map(|(side, n_bins, color)| {
            let width = (side.end - side.start) / n_bins as f64;
            heights(tally, &side, n_bins).into_iter().enumerate().map(move |(i, height)| {
                let left = side.start + i as f64 * width;
                (left..left + width, height, color)
            })
        })
        .collect();
    let highest = bars.iter().map(|(_, density, _)| *density).fold(0.0, f64::max);
    let top = if highest > 0.0 { highest * 1.08 } else { 1.0 };
    let caption = match is_sample_complete(tally) {
        true => "number of landings",
        false => "landings per unit of length, all particles; positions are accurate to 6 %",
    };
    let mut chart = chart(area, xs, 0.0..top, caption, "landings")?;
    chart.draw_series(bars.into_iter().filter(|(_, density, _)| *density > 0.0).map(
        |(x, density, color)| {
            let gap = (x.end - x.start) * 0.06;
            Rectangle::new([(x.start + gap, 0.0), (x.end - gap, density)], color.mix(0.85).filled())
        },
    ))?;
    Ok(())
}

/// An empty chart with axes, a caption, and a line at the origin.
fn chart<'a, 'b>(
    area: &'a Area<'b>,
    xs: Range<f64>,
    ys: Range<f64>,
    caption: &str,
    unit: &str,
) -> Result<Chart<'a, 'b>> {
    let mut chart = ChartBuilder::on(area)
        .margin_top(30)
        .margin_right(8)
        .x_label_area_size(30)
        .y_label_area_size(LEFT_AXIS)
        .build_cartesian_2d(xs, ys.clone())?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .bold_line_style(GRID)
        .light_line_style(TRANSPARENT)
        .axis_style(FAINT)
        .label_style(("sans-serif", 13).into_font().color(&FAINT))
        .y_label_formatter(&|y| short(*y))
        .x_label_formatter(&|x| short(*x))
        .x_labels(13)
        .y_labels(6)
        .draw()?;
    let origin = [(0.0, ys.start), (0.0, ys.end)];
    chart.draw_series(LineSeries::new(origin, FAINT.mix(0.6).stroke_width(1)))?;
    write(area, caption.to_owned(), (8, 8), 15)?;
    let turned = ("sans-serif", 13).into_font().transform(FontTransform::Rotate270).color(&FAINT);
    let middle = (area.dim_in_pixel().1 / 2) as i32;
    area.draw(&Text::new(unit.to_owned(), (4, middle), turned.pos(Pos::new(HPos::Center, VPos::Top))))?;
    Ok(chart)
}

/// Returns the plot's x range: nearly all landings, and always both sides of the origin.
fn horizontal_extent(tally: &Tally) -> Range<f64> {
    let (low, high) = match (tally.landings.quantile(0.004), tally.landings.quantile(0.996)) {
        (Some(low), Some(high)) => (low, high),
        _ => (-1.0, 1.0),
    };
    let span = (high.max(0.0) - low.min(0.0)).max(1e-6);
    low.min(-0.08 * span) - 0.04 * span..high.max(0.08 * span) + 0.04 * span
}

/// Returns the plot's y range, which covers about 90% of the trajectories. It extends below the ground only
/// as far as trajectories do, and never further than above it.
fn vertical_extent(tally: &Tally, xs: &Range<f64>) -> Range<f64> {
    let reached = |it: Parabola| match it.a == 0.0 {
        true => it.c,
        false => it.c - it.b * it.b / (4.0 * it.a),
    };
    let mut heights: Vec<f64> =
        tally.sample.iter().map(|(_, it)| reached(it)).filter(|height| height.abs() < HEIGHT_MAX).collect();
    heights.sort_by(f64::total_cmp);
    let quantile = |q: f64| heights.get((heights.len() as f64 * q) as usize).copied().unwrap_or(0.0);
    let top = match quantile(0.95).max(-quantile(0.05)) {
        top if top > 1.0 / HEIGHT_MAX => top * 1.12,
        _ => (xs.end - xs.start) / 4.0,
    };
    (quantile(0.02) * 1.12).clamp(-top, -0.04 * top)..top
}

/// The parts of a trajectory inside the window, each as a list of points.
fn visible_pieces(
    it: &Parabola,
    flight: Range<f64>,
    (xs, ys): &(Range<f64>, Range<f64>),
) -> Vec<Vec<(f64, f64)>> {
    let (from, to) = (flight.start.max(xs.start), flight.end.min(xs.end));
    let mut pieces = vec![Vec::new()];
    if from < to {
        for step in 0..=N_STEPS {
            let x = from + (to - from) * step as f64 / N_STEPS as f64;
            let y = (it.a * x + it.b) * x + it.c;
            match (ys.contains(&y), pieces.last_mut()) {
                (true, Some(piece)) => piece.push((x, y)),
                (false, Some(piece)) if !piece.is_empty() => pieces.push(Vec::new()),
                _ => {}
            }
        }
    }
    pieces.retain(|piece| piece.len() > 1);
    pieces
}

fn color_of(side: Side) -> RGBColor {
    match side {
        Side::Left => LEFT,
        Side::Right => RIGHT,
        Side::Never => FAINT,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk::tally_data;
    use crate::generate::generate;

    #[test]
    fn the_picture_shows_counts_flights_and_landings() {
        let mut data = Vec::new();
        generate(20_000, 1, &mut data).unwrap();
        let tally = tally_data(&data, 0);
        let text = svg(&tally).unwrap();
        assert!(text.starts_with("<svg") && text.trim_end().ends_with("</svg>"));
        assert!(text.contains(&grouped(tally.left)) && text.matches("<polyline").count() > 50);
        if let Ok(path) = std::env::var("PLOT_OUT") {
            std::fs::write(path, text).unwrap();
        }
    }

    #[test]
    fn a_single_landing_is_a_single_bar() {
        let mut bars = heights(&tally_data(b"-1,0,9", 0), &(0.0..3.3), N_BINS);
        bars.retain(|height| *height > 0.0);
        assert_eq!(bars, [1.0]);
    }

    #[test]
    fn extreme_data_can_be_drawn() {
        for data in ["", "1,0,1", "1,0,0", "0,1,1", "1e300,1e308,-1e308", "5e-324,0,-1e308", "1,2,1\n1,2,1\n"]
        {
            let text = svg(&tally_data(data.as_bytes(), 0)).unwrap();
            assert!(
                text.starts_with("<svg") && !text.contains("NaN") && !text.contains("inf"),
                "{data}: {text}"
            );
        }
    }
}
