//! Draws overlaid curves with their spread as SVG, in panels that share their axes and legend.

use std::error::Error;
use std::ops::Range;

use plotters::coord::Shift;
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

use super::groups::Spread;

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// The size of a panel. plotters rounds to whole units, so a unit is half a pixel.
const PANEL: (u32, u32) = (680, 540);
/// The most panels side by side.
const COLUMNS: usize = 3;
const FONT: (&str, u32) = ("sans-serif", 30);
/// The height of a line of the legend, and a generous width of one of its letters.
const LEGEND: (u32, u32) = (36, 13);
/// The palette of Okabe and Ito, which colour-blind readers can tell apart.
const COLORS: [RGBColor; 7] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(86, 180, 233),
    RGBColor(0, 0, 0),
];
/// The corners of the markers, which tell curves apart in greyscale: square, triangles, diamond and hourglass.
const MARKERS: [&[(i32, i32)]; 5] = [
    &[(-5, -5), (5, -5), (5, 5), (-5, 5)],
    &[(0, -8), (7, 5), (-7, 5)],
    &[(0, -8), (7, 0), (0, 8), (-7, 0)],
    &[(0, 8), (7, -5), (-7, -5)],
    &[(-6, -6), (6, -6), (-6, 6), (6, 6)],
];
/// The most ticks on the vertical axis.
const Y_TICKS: usize = 8;
/// The most markers on one curve.
const MAX_MARKERS: usize = 12;
const FAULT: RGBColor = RGBColor(110, 110, 110);

/// One panel.
pub(super) struct Plot {
    pub title: String,
    /// One curve for each name in the legend.
    pub curves: Vec<Vec<(f64, Spread)>>,
    /// The periods of faults that all runs have. They do not overlap.
    pub faults: Vec<(f64, f64)>,
    /// The starts of faults that only some runs have.
    pub random_faults: Vec<f64>,
}

/// What the panels of a figure share.
pub(super) struct Frame {
    x_label: String,
    y_label: String,
    names: Vec<String>,
    x: Range<f64>,
    y: Range<f64>,
    /// The labels of the whole numbers on the horizontal axis, if it has no scale.
    values: Vec<String>,
}

impl Frame {
    /// A frame that fits all curves, or `None` if they have no points.
    pub(super) fn new(x_label: String, y_label: String, names: Vec<String>, plots: &[Plot]) -> Option<Frame> {
        let points = || plots.iter().flat_map(|plot| plot.curves.iter().flatten());
        let right = points().map(|(x, _)| *x).reduce(f64::max)?;
        let low = points().map(|(_, y)| y.mean - y.deviation).reduce(f64::min)?;
        let high = points().map(|(_, y)| y.mean + y.deviation).reduce(f64::max)?;
        let margin = if high > low { 0.05 * (high - low) } else { 0.5 };
        let x = 0.0..if right > 0.0 { 1.03 * right } else { 1.0 };
        Some(Frame { x_label, y_label, names, x, y: low - margin..high + margin, values: Vec::new() })
    }

    /// Puts these values at 0, 1, 2 and so on of the horizontal axis.
    pub(super) fn with_values(self, values: Vec<String>) -> Frame {
        Frame { x: -0.5..values.len() as f64 - 0.5, values, ..self }
    }

    /// The panels as one SVG document, with the legend below them.
    pub(super) fn svg(&self, plots: &[Plot]) -> Result<String, Box<dyn Error>> {
        let columns = plots.len().clamp(1, COLUMNS);
        let rows = plots.len().div_ceil(columns);
        let (width, height) = (PANEL.0 * columns as u32, PANEL.1 * rows as u32);
        let mut entries: Vec<&str> = self.names.iter().map(String::as_str).collect();
        if plots.iter().any(|plot| !plot.faults.is_empty() || !plot.random_faults.is_empty()) {
            entries.push("fault");
        }
        let places = legend_places(&entries, width);
        let size = (width, height + places.last().map_or(0, |(_, y)| *y as u32) + LEGEND.0);
        let mut svg = String::new();
        {
            let root = SVGBackend::with_string(&mut svg, size).into_drawing_area();
            root.fill(&WHITE)?;
            let (panels, legend) = root.split_vertically(height);
            for (area, plot) in panels.split_evenly((rows, columns)).iter().zip(plots) {
                self.draw(area, plot)?;
            }
            for (index, (entry, (x, y))) in entries.iter().zip(places).enumerate() {
                if index < self.names.len() {
                    legend.draw(&PathElement::new([(x, y), (x + 40, y)], color(index).stroke_width(3)))?;
                    legend.draw(&(EmptyElement::at((x + 20, y)) + marker(index)))?;
                } else {
                    legend.draw(&Rectangle::new([(x, y - 10), (x + 40, y + 10)], FAULT.mix(0.3).filled()))?;
                }
                legend.draw(&Text::new(*entry, (x + 48, y - 10), FONT))?;
            }
            root.present()?;
        }
        let sized = |(width, height): (u32, u32)| format!("width=\"{width}\" height=\"{height}\"");
        Ok(svg.replacen(&sized(size), &sized((size.0 / 2, size.1 / 2)), 1))
    }

    fn draw(&self, area: &Area<'_>, plot: &Plot) -> Result<(), Box<dyn Error>> {
        let mut builder = ChartBuilder::on(area);
        if !plot.title.is_empty() {
            // A long title shrinks to fit.
            let size = (2 * PANEL.0 / plot.title.chars().count() as u32).clamp(12, FONT.1);
            builder.caption(&plot.title, (FONT.0, size));
        }
        let ticks = RangedCoordf64::from(self.y.clone()).key_points(Y_TICKS);
        let digits = ticks.iter().map(|value| tick(value).len()).max().unwrap_or(0) as u32;
        builder.margin(14).margin_right(24).x_label_area_size(72).y_label_area_size(52 + 15 * digits);
        let mut chart = builder.build_cartesian_2d(self.x.clone(), self.y.clone())?;
        let value = |at: &f64| {
            let value = self.values.get(at.round() as usize).filter(|_| (at - at.round()).abs() < 0.01);
            value.cloned().unwrap_or_default()
        };
        let mut mesh = chart.configure_mesh();
        mesh.x_desc(&self.x_label).y_desc(&self.y_label).label_style(FONT).x_labels(7).y_labels(Y_TICKS);
        mesh.x_label_formatter(&tick).y_label_formatter(&tick);
        if let Some(longest) = self.values.iter().map(|value| value.chars().count()).max() {
            // Long values shrink to fit.
            let size = (3 * PANEL.0 / 2 / (longest * self.values.len()).max(1) as u32).clamp(8, FONT.1);
            mesh.x_labels(self.values.len() + 1).x_label_formatter(&value).x_label_style((FONT.0, size));
            mesh.axis_desc_style(FONT);
        }
        mesh.max_light_lines(0).bold_line_style(BLACK.mix(0.1)).axis_style(BLACK.stroke_width(2)).draw()?;
        let Range { start: bottom, end: top } = self.y;
        for (from, until) in plot.faults.iter().filter(|(from, _)| self.x.contains(from)) {
            let corners = [(*from, bottom), (until.min(self.x.end), top)];
            chart.draw_series([Rectangle::new(corners, FAULT.mix(0.15).filled())])?;
            chart.draw_series([PathElement::new([(*from, bottom), (*from, top)], FAULT.stroke_width(2))])?;
        }
        let dash = |at: &f64| {
            PathElement::new([(*at, bottom), (*at, bottom + 0.03 * (top - bottom))], FAULT.stroke_width(2))
        };
        chart.draw_series(plot.random_faults.iter().filter(|at| self.x.contains(*at)).map(dash))?;
        for (index, curve) in plot.curves.iter().enumerate().filter(|(_, curve)| !curve.is_empty()) {
            let edge = |sign: f64| curve.iter().map(move |(x, y)| (*x, y.mean + sign * y.deviation));
            let band: Vec<_> = edge(1.0).chain(edge(-1.0).rev()).collect();
            chart.draw_series([Polygon::new(band, color(index).mix(0.2))])?;
            chart.draw_series(LineSeries::new(edge(0.0), color(index).stroke_width(3)))?;
            let marked = edge(0.0).rev().step_by(curve.len().div_ceil(MAX_MARKERS));
            chart.draw_series(marked.map(|point| EmptyElement::at(point) + marker(index)))?;
        }
        Ok(())
    }
}

fn color(index: usize) -> RGBColor {
    COLORS[index % COLORS.len()]
}

fn marker(index: usize) -> Polygon<(i32, i32)> {
    Polygon::new(MARKERS[index % MARKERS.len()], color(index))
}

/// A tick's label, without trailing zeros or the error of its binary fraction.
fn tick(value: &f64) -> String {
    let text = format!("{:.9}", value + 1e-12);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Where each entry of the legend starts, in lines that wrap at `width`.
fn legend_places(entries: &[&str], width: u32) -> Vec<(i32, i32)> {
    const INDENT: u32 = 40;
    let (mut x, mut y) = (INDENT, LEGEND.0 / 2);
    let place = |entry: &&str| {
        let length = 80 + LEGEND.1 * entry.chars().count() as u32;
        if x > INDENT && x + length > width {
            (x, y) = (INDENT, y + LEGEND.0);
        }
        x += length;
        ((x - length) as i32, y as i32)
    };
    entries.iter().map(place).collect()
}
