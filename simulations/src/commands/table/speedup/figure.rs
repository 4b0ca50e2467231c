//! Plots the speedup against the number of peers.

use plotters::prelude::*;

/// The figure as an SVG document, with the line on which each peer is worth one machine.
pub(super) fn svg(points: &[(f64, f64)]) -> Result<String, Box<dyn std::error::Error>> {
    let most = points.iter().map(|(peers, _)| *peers).fold(4.0, f64::max);
    let (mut svg, font) = (String::new(), ("sans-serif", 15));
    {
        let root = SVGBackend::with_string(&mut svg, (520, 360)).into_drawing_area();
        root.fill(&WHITE)?;
        let axis = || (1.0..1.4 * most).log_scale().base(2.0);
        let mut chart = ChartBuilder::on(&root)
            .margin(12)
            .x_label_area_size(44)
            .y_label_area_size(48)
            .build_cartesian_2d(axis(), axis())?;
        let whole = |value: &f64| format!("{value:.0}");
        let mut mesh = chart.configure_mesh();
        mesh.x_desc("peers").y_desc("speedup").label_style(font).max_light_lines(0);
        mesh.x_label_formatter(&whole).y_label_formatter(&whole).draw()?;
        chart.draw_series(LineSeries::new([(1.0, 1.0), (most, most)], BLACK.mix(0.4)))?;
        chart.draw_series(LineSeries::new(points.iter().copied(), BLUE.stroke_width(2)))?;
        chart.draw_series(points.iter().map(|point| {
            EmptyElement::at(*point)
                + Circle::new((0, 0), 4, BLUE.filled())
                + Text::new(format!("{:.1}", point.1), (4, 8), font)
        }))?;
        root.present()?;
    }
    Ok(svg)
}
