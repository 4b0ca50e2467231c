//! Self-contained HTML pages. All pages share one template, `page.html`, which escapes every text that it is given.

use std::fmt::Display;

use minijinja::Environment;
use minijinja::value::Serde;
use serde::Serialize;

/// The width in pixels of a full [`Cell::bar`].
const BAR_WIDTH: f64 = 60.0;

/// An HTML page that needs no script, style sheet or image file. Its parts appear in the order in which they are added.
#[derive(Debug, Serialize)]
pub struct Page {
    title: String,
    parts: Vec<Part>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum Part {
    Heading { text: String },
    Paragraph { text: String },
    Preformatted { text: String },
    List { entries: Vec<String> },
    Figure { caption: String, svg: String },
    Table { head: Vec<Cell>, rows: Vec<Vec<Cell>> },
}

impl Page {
    /// An empty page with this title.
    pub fn new(title: impl Display) -> Page {
        Page { title: title.to_string(), parts: Vec::new() }
    }

    /// Adds a section heading.
    pub fn heading(&mut self, text: impl Display) -> &mut Page {
        self.push(Part::Heading { text: text.to_string() })
    }

    /// Adds a paragraph.
    pub fn paragraph(&mut self, text: impl Display) -> &mut Page {
        self.push(Part::Paragraph { text: text.to_string() })
    }

    /// Adds text in a fixed-width font, with its line breaks.
    pub fn preformatted(&mut self, text: impl Display) -> &mut Page {
        self.push(Part::Preformatted { text: text.to_string() })
    }

    /// Adds a bulleted list.
    pub fn list(&mut self, entries: impl IntoIterator<Item = impl Display>) -> &mut Page {
        self.push(Part::List { entries: entries.into_iter().map(|entry| entry.to_string()).collect() })
    }

    /// Adds a plot. `svg` is the only content that is not escaped, so it must come from a library that escapes its labels.
    pub fn figure(&mut self, caption: impl Display, svg: String) -> &mut Page {
        self.push(Part::Figure { caption: caption.to_string(), svg })
    }

    /// Adds a table. It has no header row if `head` is empty.
    pub fn table(
        &mut self,
        head: impl IntoIterator<Item = Cell>,
        rows: impl IntoIterator<Item = impl IntoIterator<Item = Cell>>,
    ) -> &mut Page {
        let rows = rows.into_iter().map(Vec::from_iter).collect();
        self.push(Part::Table { head: Vec::from_iter(head), rows })
    }

    /// The page's HTML.
    pub fn render(&self) -> String {
        // The name's extension turns on HTML escaping.
        let html = Environment::new().render_named_str("page.html", include_str!("page.html"), Serde(self));
        html.expect("the template is constant and accepts every page") + "\n"
    }

    fn push(&mut self, part: Part) -> &mut Page {
        self.parts.push(part);
        self
    }
}

/// A table cell. It is right-aligned by default, which suits numbers.
#[derive(Debug, Default, Serialize)]
#[must_use]
pub struct Cell {
    text: String,
    header: bool,
    left: bool,
    link: Option<String>,
    bar: Option<u32>,
    shade: Option<String>,
}

impl Cell {
    /// A cell that shows `text`.
    pub fn new(text: impl Display) -> Cell {
        Cell { text: text.to_string(), ..Cell::default() }
    }

    /// Makes the cell the header of its row.
    pub fn header(self) -> Cell {
        Cell { header: true, ..self }
    }

    /// Aligns the cell to the left.
    pub fn left(self) -> Cell {
        Cell { left: true, ..self }
    }

    /// Links the text to a relative path.
    pub fn link(self, path: String) -> Cell {
        Cell { link: Some(path), ..self }
    }

    /// Adds a bar after the text, whose length shows a fraction between 0 and 1.
    pub fn bar(self, fraction: f64) -> Cell {
        Cell { bar: Some((BAR_WIDTH * fraction.clamp(0.0, 1.0)).round() as u32), ..self.left() }
    }

    /// Shades the background by a fraction between 0 and 1.
    pub fn shade(self, fraction: f64) -> Cell {
        Cell { shade: Some(format!("{fraction:.2}")), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_is_escaped_and_only_plots_are_not() {
        let text = "<i a=\"b\">&";
        let mut page = Page::new(text);
        page.heading(text).paragraph(text).preformatted(text).list([text]).figure(text, "<svg></svg>".into());
        let html = page.table([Cell::new(text)], [[Cell::new(text).link(text.into())]]).render();
        assert_eq!(html.matches("&lt;i a=&quot;b&quot;&gt;&amp;").count(), 10, "{html}");
        assert!(!html.contains("<i ") && html.contains("<svg></svg>"), "{html}");
    }

    #[test]
    fn cells_have_their_decorations() {
        let row = [Cell::new("a").header(), Cell::new(1).bar(0.5), Cell::new(2).shade(0.25), Cell::new(3)];
        let html = Page::new("t").table([], [row]).render();
        let expected = "<table>\n<tr><th>a</th><td class=\"left\">1<span class=\"bar\" style=\"width:30px\"></span></td>\
                        <td style=\"background:rgba(40,110,200,0.25)\">2</td><td>3</td></tr>\n</table>";
        assert!(html.starts_with("<!doctype html>") && html.contains(expected), "{html}");
    }
}
