//! Draws the costs on logarithmic axes.

use mesos_benches::Result;
use mesos_benches::plot::date_and_machine;
use mesos_plot::{Area, BLUE, FAINT, GRID, INK, ORANGE, grouped, write};
use plotters::prelude::*;

use crate::{Panel, sizes};

const COLORS: [RGBColor; 4] = [BLUE, ORANGE, INK, FAINT];

pub(crate) fn draw(panels: &[Panel]) -> Result<String> {
    let machine = date_and_machine()?;
    Ok(mesos_plot::svg(|head, body| {
        write(head, "CPU time of one event, in microseconds".to_owned(), (0, 0), 26)?;
        let note = "Both axes are logarithmic: a linear cost would rise by two grid lines.";
        write(head, format!("{note} {machine}"), (0, 36), 15)?;
        body.split_evenly((2, 2)).iter().zip(panels).try_for_each(|(area, panel)| draw_panel(area, panel))
    })?)
}

fn draw_panel(area: &Area<'_>, panel: &Panel) -> mesos_plot::Result {
    // The axes show exponents.
    let log = |(size, us): &(usize, f64)| ((*size as f64).log10(), us.log10());
    let costs = || panel.curves.iter().flat_map(|(_, points)| points).map(|it| log(it).1);
    let bottom = costs().fold(f64::MAX, f64::min).floor();
    let top = costs().fold(bottom + 2.0, f64::max).ceil();
    let xs: Vec<_> = sizes().iter().map(|it| (*it as f64).log10()).collect();
    let (left, right) = (xs[0] - 0.15, xs[xs.len() - 1] + 0.15);
    let mut chart = ChartBuilder::on(area)
        .margin_top(66)
        .margin_right(24)
        .x_label_area_size(50)
        .y_label_area_size(64)
        .build_cartesian_2d(left..right, bottom..top)?;
    let label = |exponent: &f64| grouped(10_f64.powf(*exponent).round() as u64);
    chart
        .configure_mesh()
        .disable_x_mesh()
        .bold_line_style(GRID)
        .light_line_style(TRANSPARENT)
        .axis_style(FAINT)
        .label_style(("sans-serif", 15).into_font().color(&FAINT))
        .x_labels(xs.len())
        .y_labels((top - bottom) as usize + 1)
        .x_label_formatter(&label)
        .y_label_formatter(&label)
        .draw()?;
    write(area, panel.title.to_owned(), (8, 4), 20)?;
    let mut x = 14;
    for ((event, points), color) in panel.curves.iter().zip(COLORS) {
        chart.draw_series(
            LineSeries::new(points.iter().map(log), color.filled().stroke_width(2)).point_size(4),
        )?;
        area.draw(&Circle::new((x, 41), 5, color.filled()))?;
        write(area, (*event).to_owned(), (x + 10, 36), 15)?;
        x += 36 + 6 * event.len() as i32;
    }
    Ok(())
}
