//! Plots allocated and used CPUs and memory of two runs over time, as SVG.

use mesos_benches::plot::{Curve, over_time};
use mesos_plot::{Area, BLUE, ORANGE, PlotError, Result as Drawn, svg as picture, write};
use plotters::prelude::*;

use super::job::{Run, Sample, most};

const COLORS: [RGBColor; 2] = [BLUE, ORANGE];

/// Returns the plot as an SVG document.
pub(crate) fn svg(runs: [&Run; 2]) -> Result<String, PlotError> {
    let curves = |value: fn(&Sample) -> f64| {
        runs.map(|run| run.samples.iter().map(|sample| (sample.at, value(sample))).collect())
    };
    let end = most(runs.iter().map(|run| run.took));
    picture(|head, body| {
        write(head, "A word count with Spark, on one CPU and on two".to_owned(), (8, 0), 26)?;
        for (n, (run, color)) in runs.iter().zip(COLORS).enumerate() {
            let text = format!("{} CPU{}: {:.1} s", n + 1, if n == 0 { "" } else { "s" }, run.took);
            let style = ("sans-serif", 17).into_font().color(&color);
            head.draw(&Text::new(text, (8 + 160 * n as i32, 40), style))?;
        }
        write(head, "thick: used, thin: allocated".to_owned(), (340, 40), 17)?;
        let (cpus, memory) = body.split_vertically(body.dim_in_pixel().1 / 2);
        let used = runs.map(|run| run.cpus_used().collect());
        draw(&cpus, "CPUs", end, used, curves(|sample| sample.cpus_allocated))?;
        let used = curves(|sample| sample.memory_used);
        draw(&memory, "memory in MB", end, used, curves(|sample| sample.memory_allocated))
    })
}

fn draw(area: &Area<'_>, caption: &str, end: f64, used: [Curve; 2], allocated: [Curve; 2]) -> Drawn {
    let lines = |curves: [Curve; 2], width| curves.into_iter().zip(COLORS.map(|it| it.stroke_width(width)));
    over_time(area, caption, end, lines(allocated, 1).chain(lines(used, 3)).collect())
}
