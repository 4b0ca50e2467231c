//! Plots loss against bytes sent, with the Pareto frontier.

use plotters::prelude::*;

/// A row's name, its bytes per token and its loss.
pub(super) type Point<'a> = (&'a str, (f64, f64));

fn frontier(points: &[Point<'_>]) -> Vec<(f64, f64)> {
    let mut best: Vec<(f64, f64)> = points.iter().map(|(_, place)| *place).collect();
    best.sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.total_cmp(&b.1)));
    best.dedup_by(|later, kept| later.1 >= kept.1);
    best
}

/// The figure as an SVG document.
pub(super) fn svg(title: &str, points: &[Point<'_>]) -> Result<String, Box<dyn std::error::Error>> {
    let extent = |of: fn(&Point<'_>) -> f64| {
        points
            .iter()
            .map(of)
            .fold((f64::MAX, f64::MIN), |(low, high), value| (low.min(value), high.max(value)))
    };
    let (bytes, loss) = (extent(|(_, place)| place.0), extent(|(_, place)| place.1));
    let mut svg = String::new();
    {
        let root = SVGBackend::with_string(&mut svg, (760, 520)).into_drawing_area();
        root.fill(&WHITE)?;
        let mut chart = ChartBuilder::on(&root)
            .caption(title, ("sans-serif", 18))
            .margin(12)
            .x_label_area_size(44)
            .y_label_area_size(56)
            // Names stand to the right of their points.
            .build_cartesian_2d((bytes.0 / 2.5..bytes.1 * 8.0).log_scale(), loss.0 - 0.04..loss.1 + 0.04)?;
        let font = ("sans-serif", 15);
        let mut mesh = chart.configure_mesh();
        mesh.x_desc("encoded bytes per token")
            .y_desc("loss (nats per byte)")
            .label_style(font)
            .max_light_lines(0)
            .draw()?;
        chart.draw_series(LineSeries::new(frontier(points), BLUE.mix(0.5).stroke_width(2)))?;
        chart.draw_series(points.iter().map(|(name, place)| {
            EmptyElement::at(*place)
                + Circle::new((0, 0), 4, BLUE.filled())
                + Text::new(name.to_string(), (7, -12), font)
        }))?;
        root.present()?;
    }
    Ok(svg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frontier_leaves_out_what_sends_more_and_learns_no_more() {
        let points = [
            ("a", (18.0, 1.7)),
            ("b", (2.0, 2.2)),
            ("c", (2.0, 1.8)),
            ("d", (37.0, 1.7)),
            ("e", (99.0, 1.6)),
        ];
        assert_eq!(frontier(&points), [(2.0, 1.8), (18.0, 1.7), (99.0, 1.6)]);
        assert_eq!(svg("title", &points).unwrap().matches("<circle").count(), 5);
    }
}
