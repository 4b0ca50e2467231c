//! Builds the HTML page of `eval --page`: a tabular model's metrics, with a confusion matrix and ROC curves for
//! classification, or a scatter plot for regression.

use driftless_output::{Cell, Page};
use driftless_protocol::agreed::manifest::{Schema, Target};
use plotters::prelude::*;

use super::quality::{Classes, Quality};

/// The size of a plot in pixels.
pub(super) const SIZE: (u32, u32) = (530, 400);

/// The results of an evaluation.
pub struct Judged<'a> {
    /// The session's name.
    pub name: &'a str,
    /// A sentence about the evaluation, such as the number of rows and the height.
    pub about: String,
    /// The table's schema.
    pub schema: &'a Schema,
    /// The model's predictions, of shape (rows, outputs).
    pub told: &'a [f32],
    /// The rows' labels, in the engine's encoding.
    pub labels: &'a [u32],
    /// The metrics of the predictions.
    pub quality: &'a Quality,
}

/// Renders the page, with further lines below the metrics.
pub fn page(judged: &Judged<'_>, more: &[String]) -> String {
    let Judged { name, about, schema, told: predictions, labels, quality } = judged;
    let mut page = Page::new(format!("{name}: predicting {}", schema.label.name));
    page.paragraph(about).preformatted([&quality.lines(), more].concat().join("\n"));
    match (&schema.label.holds, quality) {
        (Target::Classes(names), Quality::Classes(metrics)) => {
            let curve = |(name, class): (&String, u32)| {
                Some((name.clone(), roc_curve(class, names.len(), predictions, labels)?))
            };
            let curves: Vec<(String, Vec<(f64, f64)>)> = names.iter().zip(0..).filter_map(curve).collect();
            add_confusion_matrix(&mut page, metrics);
            page.heading("ROC curves");
            add_plot(&mut page, "Each class against all others", SIZE, |root| draw_curves(root, &curves));
        }
        (Target::Value(scale), _) => {
            let point = |(label, predicted): (&u32, &f32)| {
                (f64::from(scale.undo(f32::from_bits(*label))), f64::from(*predicted))
            };
            let points: Vec<(f64, f64)> = labels.iter().zip(*predictions).map(point).collect();
            page.heading("Predicted and actual values");
            add_plot(&mut page, "One point for each row", SIZE, |root| draw_points(root, &points));
        }
        _ => {}
    }
    page.render()
}

fn add_confusion_matrix(page: &mut Page, metrics: &Classes) {
    let head =
        std::iter::once(Cell::new("")).chain(metrics.classes.iter().map(|class| Cell::new(&class.name)));
    let rows = metrics.classes.iter().zip(&metrics.confusion).map(|(class, counts)| {
        let cell = |count: &u64| Cell::new(count).shade(*count as f64 / class.rows.max(1) as f64);
        std::iter::once(Cell::new(&class.name).header()).chain(counts.iter().map(cell))
    });
    page.heading("Confusion matrix")
        .paragraph("Rows are actual classes, and columns are predicted classes.")
        .table(head, rows);
}

pub(super) type Root<'a> = DrawingArea<SVGBackend<'a>, plotters::coord::Shift>;
pub(super) type PlotResult = Result<(), Box<dyn std::error::Error>>;

pub(super) fn add_plot(
    page: &mut Page,
    caption: &str,
    size: (u32, u32),
    draw: impl Fn(&Root<'_>) -> PlotResult,
) {
    let mut svg = String::new();
    let plotted = {
        let root = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        root.fill(&WHITE).map_err(Box::from).and_then(|()| draw(&root)).and_then(|()| Ok(root.present()?))
    };
    // Drawing into memory fails only if there is nothing to draw.
    match plotted {
        Ok(()) => page.figure(caption, svg),
        Err(_) => page.paragraph("There is not enough data to plot."),
    };
}

/// The ROC curve of one of `classes`: the false and true positive rates at each probability threshold.
fn roc_curve(class: u32, classes: usize, predictions: &[f32], labels: &[u32]) -> Option<Vec<(f64, f64)>> {
    let mut rows: Vec<(f32, bool)> = predictions
        .chunks(classes)
        .zip(labels)
        .map(|(row, label)| (row[class as usize], *label == class))
        .collect();
    rows.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));
    let positives = rows.iter().filter(|row| row.1).count();
    let negatives = rows.len() - positives;
    if positives == 0 || negatives == 0 {
        return None;
    }
    let (mut true_positives, mut false_positives) = (0, 0);
    let mut points = vec![(0.0, 0.0)];
    for tied in rows.chunk_by(|a, b| a.0 == b.0) {
        true_positives += tied.iter().filter(|row| row.1).count();
        false_positives += tied.iter().filter(|row| !row.1).count();
        points.push((false_positives as f64 / negatives as f64, true_positives as f64 / positives as f64));
    }
    Some(points)
}

fn draw_curves(root: &Root<'_>, curves: &[(String, Vec<(f64, f64)>)]) -> PlotResult {
    let mut builder = ChartBuilder::on(root);
    let mut chart = builder
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(48)
        .build_cartesian_2d(0.0..1.0, 0.0..1.0)?;
    chart
        .configure_mesh()
        .x_desc("false positive rate")
        .y_desc("true positive rate")
        .max_light_lines(0)
        .draw()?;
    for (index, (name, points)) in curves.iter().enumerate() {
        let color = Palette99::pick(index).to_rgba();
        let legend = move |(x, y)| PathElement::new([(x, y), (x + 16, y)], color.stroke_width(2));
        chart
            .draw_series(LineSeries::new(points.iter().copied(), color.stroke_width(2)))?
            .label(name)
            .legend(legend);
    }
    draw_legend(&mut chart, SeriesLabelPosition::LowerRight)
}

pub(super) fn draw_legend<'a, 'b: 'a>(
    chart: &mut ChartContext<'a, SVGBackend<'b>, impl CoordTranslate>,
    position: SeriesLabelPosition,
) -> PlotResult {
    chart
        .configure_series_labels()
        .position(position)
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK)
        .draw()?;
    Ok(())
}

fn draw_points(root: &Root<'_>, points: &[(f64, f64)]) -> PlotResult {
    let all = || points.iter().flat_map(|point| [point.0, point.1]);
    let (least, most) = (all().fold(f64::INFINITY, f64::min), all().fold(f64::NEG_INFINITY, f64::max));
    let margin = ((most - least) / 20.0).max(f64::MIN_POSITIVE);
    let range = least - margin..most + margin;
    let mut builder = ChartBuilder::on(root);
    let mut chart = builder
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(64)
        .build_cartesian_2d(range.clone(), range)?;
    chart.configure_mesh().x_desc("actual").y_desc("predicted").max_light_lines(0).draw()?;
    chart.draw_series(LineSeries::new([(least, least), (most, most)], BLACK.mix(0.4)))?;
    chart.draw_series(points.iter().map(|point| Circle::new(*point, 3, BLUE.mix(0.5).filled())))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_protocol::agreed::manifest::{Column, Gaps, Kind, Label, Scale};

    fn schema(holds: Target) -> Schema {
        let scale = Scale { middle: 0.0, spread: 1.0 };
        let columns = vec![Column { name: "x".into(), holds: Kind::Number(scale) }];
        Schema {
            label: Label { name: "<b>risk</b>".into(), holds },
            gaps: Gaps::Refused,
            columns,
            balanced: false,
        }
    }

    #[test]
    fn names_are_escaped_and_every_kind_of_label_has_its_plot() {
        let names = vec!["<no>".to_owned(), "yes & no".to_owned()];
        let (predictions, labels) = ([0.9, 0.1, 0.2, 0.8, 0.4, 0.6], [0, 1, 0]);
        let quality =
            Quality::Classes(Classes::of(&names, &predictions, &labels, crate::engine::quality::likeliest));
        let classes = schema(Target::Classes(names));
        let judged = Judged {
            name: "ward",
            about: "3 rows".into(),
            schema: &classes,
            told: &predictions,
            labels: &labels,
            quality: &quality,
        };
        let text = page(&judged, &[]);
        assert!(
            text.contains("&lt;b&gt;risk") && text.contains("<th>&lt;no&gt;</th>") && text.contains("<svg")
        );
        assert!(!text.contains("<no>") && !text.contains("<b>"), "{text}");

        let values = schema(Target::Value(Scale { middle: 0.0, spread: 1.0 }));
        let labels = [1.0_f32, 2.0, 3.0].map(f32::to_bits);
        let quality = Quality::Values(crate::engine::quality::Values::of(&[1.1, 2.2, 2.9], &[1.0, 2.0, 3.0]));
        let judged =
            Judged { schema: &values, told: &[1.1, 2.2, 2.9], labels: &labels, quality: &quality, ..judged };
        assert!(page(&judged, &[]).contains("<circle"));
    }
}
