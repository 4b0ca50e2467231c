//! The dashboard without a node: one HTML file with the stored summaries.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::{FILES, with_views};
use driftless_runtime::store::{Folder, StoreError};

/// The page's name in the data folder.
pub(crate) const PAGE: &str = "dashboard.html";

/// The overview of these sessions when no node is running.
pub(super) fn overview(sessions: Vec<Value>) -> Value {
    with_views(json!({ "sessions": sessions }))
}

/// Writes the page for these objects of the overview, and returns its path.
pub(crate) fn write_page(folder: &Folder, sessions: Vec<Value>) -> Result<PathBuf, StoreError> {
    let [(_, _, html), assets @ ..] = FILES;
    let page = assets.iter().fold(html.to_owned(), |page, (name, _, content)| {
        page.replace(
            &format!(r#"<link rel="stylesheet" href="{name}">"#),
            &format!("<style>{content}</style>"),
        )
        .replace(&format!(r#" src="{name}">"#), &format!(">{content}"))
    });
    // A member's name must not end the element.
    let data = overview(sessions).to_string().replace('<', "\\u003c");
    let page = page.replace(
        "</body>",
        &format!(r#"<script id="stored" type="application/json">{data}</script></body>"#),
    );
    folder.put(PAGE, page.as_bytes())?;
    Ok(folder.path().join(PAGE))
}
