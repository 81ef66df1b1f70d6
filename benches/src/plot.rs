//! Plots time series, and saves pictures.

use std::path::Path;

use mesos_plot::{Area, FAINT, GRID, INK, Result, short};
use plotters::prelude::*;

use crate::shell::Shell;
use crate::{chosen_parts, daemons, is_full};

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

/// Returns today's date, the processor, the memory and the kernel, for the caption of a picture.
pub fn date_and_machine() -> crate::Result<String> {
    let shell = Shell { directory: "/".into(), env: Vec::new(), uid: None };
    shell.run(
        r#"cpu=$(sed -n 's/^model name.*: //p' /proc/cpuinfo | head -1)
        gib=$((($(getconf _PHYS_PAGES) * $(getconf PAGE_SIZE) + (1 << 29)) >> 30))
        echo "$(date -u +%F), $(nproc) cores of ${cpu:-$(uname -m)}, $gib GiB, Linux $(uname -r | cut -d. -f1,2)""#,
    )
}

/// Writes a picture to `docs/pictures/` after a full run of all parts, and otherwise next to the `mesos` binary.
pub fn save(name: &str, svg: &str) -> crate::Result<()> {
    let path = match is_full() && chosen_parts().is_empty() {
        true => Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("docs/pictures").join(name),
        false => daemons::profile_directory()?.join(name),
    };
    std::fs::write(&path, svg)?;
    println!("drawn: {}", path.display());
    Ok(())
}
