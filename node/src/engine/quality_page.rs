//! How well a model of tables does, as a page of its own with plots.

use driftless_protocol::agreed::manifest::{Schema, Target};
use plotters::prelude::*;

use super::quality::{Classes, Quality};

/// Pixels.
const SIZE: (u32, u32) = (560, 420);
const STYLE: &str = "body{font:16px sans-serif;max-width:60em;margin:2em auto;padding:0 1em}td,th{padding:.3em .8em;text-align:right}\
                     table{border-collapse:collapse}td{border:1px solid #ccc}pre{background:#f4f4f4;padding:1em;overflow:auto}";

/// What a page is made of.
pub struct Judged<'a> {
    /// The session's name.
    pub name: &'a str,
    /// The rows, the height and the like.
    pub about: String,
    /// What the columns are.
    pub schema: &'a Schema,
    /// What the model gave for each row: (rows, outputs).
    pub told: &'a [f32],
    /// The rows' labels, as engines take them.
    pub labels: &'a [u32],
    /// What comes of both.
    pub quality: &'a Quality,
}

/// The page.
pub fn page(judged: &Judged<'_>) -> String {
    let learned = escaped(&judged.schema.label.name);
    let (name, about) = (escaped(judged.name), escaped(&judged.about));
    let lines = escaped(&judged.quality.lines().join("\n"));
    let plot = match (&judged.schema.label.holds, judged.quality) {
        (Target::Classes(names), Quality::Classes(found)) => {
            let curve = |(name, class): (&String, u32)| {
                Some((name.clone(), curve(class, names.len(), judged.told, judged.labels)?))
            };
            let curves: Vec<(String, Vec<(f64, f64)>)> = names.iter().zip(0..).filter_map(curve).collect();
            format!(
                "<h2>Told as</h2>{}<h2>Found among others</h2><p>Of the rows of a class, how many are found (up) where so many of \
                 the others are taken for it (right).</p>{}",
                confusion(found),
                svg(|root| curves_on(root, &curves))
            )
        }
        (Target::Value(scale), _) => {
            let truth = judged.labels.iter().map(|bits| scale.undo(f32::from_bits(*bits)));
            let points: Vec<(f64, f64)> =
                truth.zip(judged.told).map(|(truth, told)| (f64::from(truth), f64::from(*told))).collect();
            format!("<h2>Told and true</h2>{}", svg(|root| points_on(root, &points)))
        }
        _ => String::new(),
    };
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>{name}: {learned}</title><style>{STYLE}</style>\
         <h1>{name} learns {learned}</h1><p>{about}</p><pre>{lines}</pre>{plot}</html>\n"
    )
}

/// A table as a page of its own; all of it is text, but what follows the table.
pub(crate) fn table(
    name: &str,
    about: &str,
    lines: &[&str],
    head: &[&str],
    rows: &[Vec<String>],
    after: &str,
) -> String {
    let row = |cells: &Vec<String>| {
        let cells: String = cells.iter().map(|cell| format!("<td>{}</td>", escaped(cell))).collect();
        format!("<tr>{cells}</tr>")
    };
    let lines: String = lines.iter().map(|line| format!("<p>{}</p>", escaped(line))).collect();
    let head: String = head.iter().map(|cell| format!("<th>{cell}</th>")).collect();
    let rows: String = rows.iter().map(row).collect();
    let name = escaped(name);
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>{name}: {about}</title><style>{STYLE}</style>\
         <h1>{name}</h1>{lines}<table><tr>{head}</tr>{rows}</table>{after}</html>\n"
    )
}

/// A user's text as text.
pub(crate) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn confusion(found: &Classes) -> String {
    let head: String =
        found.classes.iter().map(|class| format!("<th>{}</th>", escaped(&class.name))).collect();
    let row = |(class, told): (&crate::engine::quality::Class, &Vec<u64>)| {
        let cell = |count: &u64| {
            let share = *count as f64 / class.rows.max(1) as f64;
            format!("<td style=\"background:rgba(40,110,200,{share:.2})\">{count}</td>")
        };
        format!("<tr><th>{}</th>{}</tr>", escaped(&class.name), told.iter().map(cell).collect::<String>())
    };
    let rows: String = found.classes.iter().zip(&found.confusion).map(row).collect();
    format!("<table><tr><th></th>{head}</tr>{rows}</table>")
}

type Root<'a> = DrawingArea<SVGBackend<'a>, plotters::coord::Shift>;
type Drawn = Result<(), Box<dyn std::error::Error>>;

fn svg(draw: impl Fn(&Root<'_>) -> Drawn) -> String {
    let mut text = String::new();
    let drawn = {
        let root = SVGBackend::with_string(&mut text, SIZE).into_drawing_area();
        draw(&root).and_then(|()| Ok(root.present()?))
    };
    // Drawing into memory fails only where there is nothing to draw.
    if drawn.is_ok() { text } else { "<p>There is too little to plot.</p>".into() }
}

/// The receiver's curve of a class: shares of the others, and of its own, above each probability.
fn curve(class: u32, count: usize, told: &[f32], labels: &[u32]) -> Option<Vec<(f64, f64)>> {
    let mut rows: Vec<(f32, bool)> =
        told.chunks(count).zip(labels).map(|(row, label)| (row[class as usize], *label == class)).collect();
    rows.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));
    let own = rows.iter().filter(|row| row.1).count();
    let others = rows.len() - own;
    if own == 0 || others == 0 {
        return None;
    }
    let (mut found, mut taken) = (0, 0);
    let mut points = vec![(0.0, 0.0)];
    for tied in rows.chunk_by(|a, b| a.0 == b.0) {
        found += tied.iter().filter(|row| row.1).count();
        taken += tied.iter().filter(|row| !row.1).count();
        points.push((taken as f64 / others as f64, found as f64 / own as f64));
    }
    Some(points)
}

fn curves_on(root: &Root<'_>, curves: &[(String, Vec<(f64, f64)>)]) -> Drawn {
    root.fill(&WHITE)?;
    let mut builder = ChartBuilder::on(root);
    let mut chart = builder
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(48)
        .build_cartesian_2d(0.0..1.0, 0.0..1.0)?;
    chart.configure_mesh().x_desc("others taken for it").y_desc("found").max_light_lines(0).draw()?;
    for (index, (name, points)) in curves.iter().enumerate() {
        let color = Palette99::pick(index).to_rgba();
        let legend = move |(x, y)| PathElement::new([(x, y), (x + 16, y)], color.stroke_width(2));
        chart
            .draw_series(LineSeries::new(points.iter().copied(), color.stroke_width(2)))?
            .label(name)
            .legend(legend);
    }
    let place = SeriesLabelPosition::LowerRight;
    chart
        .configure_series_labels()
        .position(place)
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK)
        .draw()?;
    Ok(())
}

fn points_on(root: &Root<'_>, points: &[(f64, f64)]) -> Drawn {
    root.fill(&WHITE)?;
    let all = || points.iter().flat_map(|point| [point.0, point.1]);
    let (least, most) = (all().fold(f64::INFINITY, f64::min), all().fold(f64::NEG_INFINITY, f64::max));
    let room = ((most - least) / 20.0).max(f64::MIN_POSITIVE);
    let range = least - room..most + room;
    let mut builder = ChartBuilder::on(root);
    let mut chart = builder
        .margin(12)
        .x_label_area_size(36)
        .y_label_area_size(64)
        .build_cartesian_2d(range.clone(), range)?;
    chart.configure_mesh().x_desc("true").y_desc("told").max_light_lines(0).draw()?;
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
    fn names_stay_text_and_every_kind_of_label_has_its_plot() {
        let names = vec!["<no>".to_owned(), "yes & no".to_owned()];
        let (told, labels) = ([0.9, 0.1, 0.2, 0.8, 0.4, 0.6], [0, 1, 0]);
        let quality = Quality::Classes(Classes::of(&names, &told, &labels));
        let classes = schema(Target::Classes(names));
        let judged = Judged {
            name: "ward",
            about: "3 rows".into(),
            schema: &classes,
            told: &told,
            labels: &labels,
            quality: &quality,
        };
        let text = page(&judged);
        assert!(
            text.contains("&lt;b&gt;risk") && text.contains("<th>&lt;no&gt;</th>") && text.contains("<svg")
        );
        assert!(!text.contains("<no>") && !text.contains("<b>"), "{text}");

        let values = schema(Target::Value(Scale { middle: 0.0, spread: 1.0 }));
        let labels = [1.0_f32, 2.0, 3.0].map(f32::to_bits);
        let quality = Quality::Values(crate::engine::quality::Values::of(&[1.1, 2.2, 2.9], &[1.0, 2.0, 3.0]));
        let judged =
            Judged { schema: &values, told: &[1.1, 2.2, 2.9], labels: &labels, quality: &quality, ..judged };
        assert!(page(&judged).contains("<circle"));
    }
}
