//! `driftless-sim table streaming-diloco-traffic`: the total traffic of a training run.

use serde_json::json;

use super::bounds::Bounds;
use crate::table::traffic::ROWS;

/// Arguments of `table streaming-diloco-traffic`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

pub(super) fn compare(arguments: &Arguments) -> Bounds {
    if !arguments.json {
        say!(
            "total traffic in units of 2^40 (paper, ours) for a model with 1.27e9 parameters, and one \
             peer's updates in GB"
        );
        say!(
            "{:>12}{:>22}{:>26}{:>8}{:>10}",
            "tokens",
            "data parallel",
            "Streaming DiLoCo, H=100",
            "ratio",
            "blobs"
        );
    }
    let mut bounds = Bounds::default();
    for row in &ROWS {
        let (ours, gigabytes) = (row.ours(), row.blobs() / 1e9);
        let ratio = ours.0 / ours.1;
        bounds.near(&format!("data parallel, {} tokens", row.tokens), ours.0, row.paper.0, 0.005);
        bounds.near(&format!("Streaming DiLoCo, {} tokens", row.tokens), ours.1, row.paper.1, 0.000_05);
        if arguments.json {
            say!(
                "{}",
                json!({"event": "row", "tokens": row.tokens, "data_parallel": ours.0,
                    "data_parallel_paper": row.paper.0, "streaming": ours.1,
                    "streaming_paper": row.paper.1, "ratio": ratio, "blob_bytes": row.blobs()})
            );
        } else {
            say!(
                "{:>11.0}B{:>11.2}{:>11.2}{:>13.4}{:>13.4}{ratio:>8.0}{gigabytes:>10.1}",
                row.tokens / 1e9,
                row.paper.0,
                ours.0,
                row.paper.1,
                ours.1
            );
        }
    }
    say!(
        "{}",
        json!({"table": "streaming-diloco-traffic", "cells": bounds.compared(), "equal": bounds.met()})
    );
    bounds
}
