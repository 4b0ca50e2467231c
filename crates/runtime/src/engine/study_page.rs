//! The parts of a study's page: the description of the cohort, the estimates, the survival curves and each site's calibration.

use driftless_datasets::Cohort;
use driftless_output::{Cell, Page, significant};
use driftless_protocol::agreed::manifest::Schema;
use driftless_regression::{Curve, Estimate, Family, Fit, RiskGroup};
use plotters::prelude::*;

use super::quality_page::{PlotResult, Root, SIZE, add_plot, draw_legend};

/// The width of a forest plot, that of its names, and the height of each term, in pixels.
const FOREST: (u32, u32, u32) = (900, 380, 24);
const MAX_NAME: usize = 56;

/// Adds a table whose first `text` columns are not numbers.
fn add_table(page: &mut Page, text: usize, head: Vec<String>, rows: impl Iterator<Item = Vec<String>>) {
    let cells = |row: Vec<String>| {
        row.into_iter()
            .enumerate()
            .map(move |(at, cell)| if at < text { Cell::new(cell).left() } else { Cell::new(cell) })
    };
    page.table(cells(head), rows.map(cells));
}

/// Adds the description of all sites, or else those of the single ones.
pub fn add_cohort(page: &mut Page, cohort: &Cohort, is_of_all: bool) {
    let (all, each) = cohort.tables.split_at(1);
    for table in if is_of_all { all } else { each } {
        page.heading(format!("The cohort of {}", table.site));
        add_table(page, 2, [vec![String::new(); 2], table.outcomes.clone()].concat(), table.rows());
    }
    for note in cohort.notes.iter().filter(|_| is_of_all) {
        page.paragraph(note);
    }
}

/// Adds the estimates, the curves, and the calibration of the `sites` with these names.
pub fn add_fit(page: &mut Page, fit: &Fit, schema: &Schema, sites: &[String]) {
    let mut table = fit.table().into_iter();
    page.heading(fit.title(schema));
    add_table(page, 1, table.next().unwrap_or_default(), table);
    page.paragraph(fit.notes().join(" "));
    let slopes = fit.terms.iter().filter(|term| term.column.is_some());
    let terms: Vec<(String, Estimate)> =
        slopes.filter_map(|term| Some((term.name(fit.family), term.estimate?))).collect();
    let (caption, size) =
        (fit.ratio().unwrap_or("Coefficient"), (FOREST.0, 60 + FOREST.2 * terms.len() as u32));
    add_plot(page, &format!("{caption}s with 95% intervals"), size, |root| {
        draw_forest(root, &terms, fit.ratio().is_some())
    });
    if let Some((time, _)) = schema.time_column() {
        page.heading("Kaplan-Meier curves").paragraph(
            "The curves are of all sites, with 95% intervals. Each interval of time has ten events or more, and a curve ends while ten remain. \
             A column has no curves if one of its categories has too few events.",
        );
        for curves in fit.curves.chunk_by(|one, next| one.column == next.column) {
            let caption =
                curves[0].column.as_ref().map_or("All rows".into(), |column| format!("By {column}"));
            add_plot(page, &caption, SIZE, |root| draw_curves(root, curves, &time.name));
        }
    }
    add_calibration(page, fit, sites);
}

fn add_calibration(page: &mut Page, fit: &Fit, sites: &[String]) {
    page.heading("Calibration at each site").paragraph(match fit.family {
        Family::Linear => "A site's rows are grouped by their prediction. These are the rows that the model was fitted to.",
        Family::Logistic | Family::Multinomial => {
            "A site's rows are grouped by their probability of not having the reference class. These are the rows that the model was fitted to."
        }
        Family::Cox => "A site's rows are grouped by their hazard. The events that they expect follow from the site's own baseline, so the totals agree.",
    });
    let row = |(site, groups): (&String, &Vec<RiskGroup>)| {
        let rows: u64 = groups.iter().map(|group| group.rows).sum();
        let mean = |of: fn(&RiskGroup) -> f64| {
            significant(
                groups.iter().map(|group| group.rows as f64 * of(group)).sum::<f64>() / rows as f64,
                3,
            )
        };
        match rows {
            0 => vec![site.clone(), "withheld".into(), String::new(), String::new()],
            _ => vec![
                site.clone(),
                rows.to_string(),
                mean(|group| group.expected),
                mean(|group| group.observed),
            ],
        }
    };
    let head = ["Site", "Rows", "Expected mean", "Observed mean"].map(String::from);
    add_table(page, 1, head.into(), sites.iter().zip(&fit.calibration).map(row));
    add_plot(page, "Observed against expected, for each group", SIZE, |root| {
        draw_calibration(root, sites, &fit.calibration)
    });
}

/// A colour of the palette, but not its yellow, which is too pale for a line.
fn color(index: usize) -> RGBAColor {
    Palette99::pick(index + usize::from(index >= 2)).to_rgba()
}

/// The range of some values with a margin, unless there are none.
fn range(values: impl Iterator<Item = f64> + Clone) -> Result<std::ops::Range<f64>, &'static str> {
    let (least, most) =
        values.clone().reduce(f64::min).zip(values.reduce(f64::max)).ok_or("there are no values")?;
    let margin = ((most - least) / 20.0).max(1e-9);
    Ok(least - margin..most + margin)
}

/// With `are_ratios`, the axis shows the exponentials of the coefficients.
fn draw_forest(root: &Root<'_>, terms: &[(String, Estimate)], are_ratios: bool) -> PlotResult {
    terms.first().ok_or("no term has an estimate")?;
    let (mut across, rows) =
        (range(terms.iter().flat_map(|(_, estimate)| estimate.interval).chain([0.0]))?, terms.len() as f64);
    if are_ratios {
        // One wide interval must not squeeze the others. It is cut at a ratio of about a thousand.
        across = across.start.max(-7.0)..across.end.min(7.0);
    }
    let mut builder = ChartBuilder::on(root);
    let mut chart = builder
        .margin(12)
        .margin_left(FOREST.1)
        .x_label_area_size(30)
        .build_cartesian_2d(across.clone(), 0.0..rows)?;
    let label = |value: &f64| significant(if are_ratios { value.exp() } else { *value }, 2);
    chart
        .configure_mesh()
        .disable_y_mesh()
        .max_light_lines(0)
        .x_labels(8)
        .x_label_formatter(&label)
        .draw()?;
    chart.draw_series(LineSeries::new([(0.0, 0.0), (0.0, rows)], BLACK))?;
    for (at, (name, estimate)) in terms.iter().enumerate() {
        let point = |value: f64| (value.clamp(across.start, across.end), rows - at as f64 - 0.5);
        chart.draw_series(LineSeries::new(estimate.interval.map(point), BLUE.stroke_width(2)))?;
        chart.draw_series([Circle::new(point(estimate.coefficient), 4, BLUE.filled())])?;
        let name: String = name.chars().take(MAX_NAME).collect();
        root.draw(&Text::new(name, (8, chart.backend_coord(&point(0.0)).1 - 7), ("sans-serif", 16)))?;
    }
    Ok(())
}

fn draw_curves(root: &Root<'_>, curves: &[Curve], time: &str) -> PlotResult {
    let end = range(curves.iter().flat_map(|curve| &curve.points).map(|point| point.time).chain([0.0]))?.end;
    let mut builder = ChartBuilder::on(root);
    let mut chart = builder
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(48)
        .build_cartesian_2d(0.0..end, 0.0..1.0)?;
    chart
        .configure_mesh()
        .x_desc(time)
        .x_label_formatter(&|time| (*time as f32).to_string())
        .y_desc("share without the event")
        .max_light_lines(0)
        .draw()?;
    for (index, curve) in curves.iter().enumerate() {
        let color = color(index);
        let line = |of: &dyn Fn(&driftless_regression::CurvePoint) -> f64| {
            Vec::from_iter(
                [(0.0, 1.0)].into_iter().chain(curve.points.iter().map(|point| (point.time, of(point)))),
            )
        };
        let band = line(&|point| point.interval[0])
            .into_iter()
            .chain(line(&|point| point.interval[1]).into_iter().rev());
        chart.draw_series([Polygon::new(Vec::from_iter(band), color.mix(0.15))])?;
        chart
            .draw_series(LineSeries::new(line(&|point| point.survival), color.stroke_width(2)))?
            .label(curve.category.as_deref().unwrap_or("all rows"))
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], color.stroke_width(2)));
    }
    draw_legend(&mut chart, SeriesLabelPosition::LowerLeft)
}

fn draw_calibration(root: &Root<'_>, sites: &[String], groups: &[Vec<RiskGroup>]) -> PlotResult {
    let range = range(groups.iter().flatten().flat_map(|group| [group.expected, group.observed]))?;
    let mut builder = ChartBuilder::on(root);
    let mut chart = builder
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(64)
        .build_cartesian_2d(range.clone(), range.clone())?;
    chart.configure_mesh().x_desc("expected").y_desc("observed").max_light_lines(0).draw()?;
    chart
        .draw_series(LineSeries::new([range.start, range.end].map(|value| (value, value)), BLACK.mix(0.4)))?;
    for (index, (site, groups)) in
        sites.iter().zip(groups).enumerate().filter(|(_, (_, groups))| !groups.is_empty())
    {
        let (color, points) = (color(index), groups.iter().map(|group| (group.expected, group.observed)));
        chart
            .draw_series(LineSeries::new(points, color.filled().stroke_width(2)).point_size(3))?
            .label(site)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], color.stroke_width(2)));
    }
    draw_legend(&mut chart, SeriesLabelPosition::LowerRight)
}
