//! Plots time series.

use mesos_plot::{Area, FAINT, GRID, INK, Result, short};
use plotters::prelude::*;

/// A time series of `(seconds, value)` points.
pub type Curve = Vec<(f64, f64)>;

/// Draws a line chart from zero to `end` seconds.
pub fn over_time(area: &Area<'_>, caption: &str, end: f64, lines: Vec<(Curve, ShapeStyle)>) -> Result {
    let top = lines.iter().flat_map(|(curve, _)| curve).map(|point| point.1).fold(1.0, f64::max) * 1.1;
    let mut chart = ChartBuilder::on(area)
        .margin_top(30)
        .margin_right(8)
        .x_label_area_size(30)
        .y_label_area_size(64)
        .build_cartesian_2d(0.0..end, 0.0..top)?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .bold_line_style(GRID)
        .light_line_style(TRANSPARENT)
        .axis_style(FAINT)
        .label_style(("sans-serif", 13).into_font().color(&FAINT))
        .x_label_formatter(&|x| format!("{x:.0} s"))
        .y_label_formatter(&|y| short(*y))
        .y_labels(6)
        .draw()?;
    area.draw(&Text::new(caption.to_owned(), (8, 8), ("sans-serif", 15).into_font().color(&INK)))?;
    lines
        .into_iter()
        .try_for_each(|(curve, style)| chart.draw_series(LineSeries::new(curve, style)).map(drop))
}
