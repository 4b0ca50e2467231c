//! Extracts the data for a simulation's plots and tables.

use driftless_protocol::session::event::Event;
use serde_json::Value;

use super::charts::{Chart, Kind, Line};
use crate::engine::EngineKind;
use crate::peer::Traffic;
use crate::world::{LossSource, World};

/// One peer in the table.
pub(super) struct Row {
    pub peer: usize,
    pub key: String,
    pub role: &'static str,
    pub region: String,
    /// Seconds.
    pub step: f64,
    pub steps: u64,
    /// Seconds.
    pub trained: f64,
    /// Share of its time, from its start to the end, that it spent in inner steps.
    pub utilization: f64,
    /// Counted contributions.
    pub counted: usize,
    pub crashes: u32,
    pub traffic: Traffic,
    pub ending: &'static str,
}

pub(super) fn rows(world: &World, regions: &[String]) -> Vec<Row> {
    let end = world.decided().last().map_or(world.now(), |decided| decided.at);
    let row = |(index, peer): (usize, &crate::peer::Peer)| {
        let counted = world.decided().iter().flat_map(|decided| &decided.closed);
        let steps = peer.events().iter().rev().find_map(|(_, event)| match event {
            Event::Trained { step, .. } => Some(*step),
            _ => None,
        });
        let (trained, lived) = (peer.trained().0, end.since(peer.setup.start).0.max(1));
        Row {
            peer: index,
            key: peer.key.short().to_string(),
            role: match (peer.setup.seat, peer.setup.options.contribute) {
                (true, _) => "voter",
                (false, true) => "contributor",
                (false, false) => "follower",
            },
            region: regions.get(index).cloned().unwrap_or_default(),
            step: peer.setup.step.0 as f64 / 1e6,
            steps: steps.unwrap_or(0),
            trained: trained as f64 / 1e6,
            utilization: (trained as f64 / lived as f64).min(1.0),
            counted: counted.filter(|(_, peers)| peers.contains(&index)).count(),
            crashes: peer.crashes(),
            traffic: peer.traffic(),
            ending: peer.standing(),
        }
    };
    world.peers().iter().enumerate().map(row).collect()
}

/// Everything that is plotted.
pub(super) fn charts(world: &World, summary: &Value) -> Vec<Chart> {
    let (losses, source) = (losses(world), world.loss_source());
    let Labels { titles: [by_tokens, by_time, by_bytes], unit, training } = Labels::of(source);
    let unit = if world.charter().manifest.model.is_external() { "the script's loss" } else { unit };
    let against = |x: fn(&Loss) -> f64, column: &str, scale: f64| {
        let points = losses.iter().filter_map(|point| Some((x(point), point.training?))).collect();
        let point = |point: &Value| Some((point[column].as_f64()? / scale, point["loss"].as_f64()?));
        let validation: Vec<_> =
            summary["validation"].as_array().into_iter().flatten().filter_map(point).collect();
        let is_curve = validation.len() > 1 && source != LossSource::Assumed;
        let validation = is_curve.then(|| Line { name: "validation loss".into(), points: validation });
        [Line { name: training.into(), points }].into_iter().chain(validation).collect()
    };
    let chart = |name, title, x, y, lines| Chart { name, title, x, y, kind: Kind::Lines(lines) };
    let heights = world.decided().iter().zip(1u32..);
    let heights = heights.map(|(decided, height)| (decided.at.0 as f64 / 1e6, f64::from(height))).collect();
    let (by_tokens, counted_work) = match super::counted_unit(&world.charter().manifest) {
        "samples" => ("Loss against samples", "counted samples"),
        _ => (by_tokens, "counted tokens"),
    };
    let mut charts = vec![
        chart("loss-tokens", by_tokens, counted_work, unit, against(|p| p.tokens, "tokens", 1.0)),
        chart("loss-time", by_time, "virtual seconds", unit, against(|p| p.seconds, "seconds", 1.0)),
        chart(
            "loss-bytes",
            by_bytes,
            "MB sent, all peers",
            unit,
            against(|p| p.megabytes, "bytes_sent", 1e6),
        ),
        chart(
            "heights",
            "Heights",
            "virtual seconds",
            "height",
            vec![Line { name: "decided".into(), points: heights }],
        ),
        Chart {
            name: "counted",
            title: "Counted contributions on stream 0",
            x: "slot",
            y: "peer",
            kind: Kind::Cells { rows: world.peers().len(), cells: counted(world) },
        },
    ];
    charts.extend(rate_factors(world).map(|line| {
        chart("rate-factor", "Factor of the learning rate", "virtual seconds", "factor", vec![line])
    }));
    charts
}

/// The factor of the first training peer's learning rates until the end, unless it was always 1.
fn rate_factors(world: &World) -> Option<Line> {
    let end = (world.now(), world.rate_factors.last()?.1);
    let points =
        world.rate_factors.iter().chain([&end]).map(|(at, factor)| (at.0 as f64 / 1e6, f64::from(*factor)));
    Some(Line { name: "first training peer".into(), points: points.collect() })
}

/// The plot of one of a script's own metrics, which is named by its column.
pub(super) fn metric(summary: &Value, name: &str) -> Chart {
    let point = |point: &Value| Some((point["seconds"].as_f64()?, super::column(point, name).as_f64()?));
    let points = summary["validation"].as_array().into_iter().flatten().filter_map(point).collect();
    let kind = Kind::Lines(vec![Line { name: name.into(), points }]);
    Chart { name: "metric", title: "A metric of the script", x: "virtual seconds", y: "", kind }
}

/// The texts of the loss plots, which say where the losses come from.
struct Labels {
    /// Against tokens, time and bytes.
    titles: [&'static str; 3],
    unit: &'static str,
    training: &'static str,
}

impl Labels {
    fn of(source: LossSource) -> Labels {
        let training = "training loss, mean over peers";
        match source {
            LossSource::Measured => Labels {
                titles: ["Loss against tokens", "Loss against time", "Loss against bytes"],
                unit: "nats",
                training,
            },
            LossSource::StandIn => Labels {
                titles: [
                    "Stand-in loss against tokens",
                    "Stand-in loss against time",
                    "Stand-in loss against bytes",
                ],
                unit: "stand-in loss (no unit)",
                training,
            },
            LossSource::Assumed => Labels {
                titles: [
                    "Assumed loss against tokens",
                    "Assumed loss against time",
                    "Assumed loss against bytes",
                ],
                unit: "assumed loss, not measured",
                training: "the cost model's curve, not measured",
            },
        }
    }
}

struct Loss {
    tokens: f64,
    seconds: f64,
    megabytes: f64,
    training: Option<f64>,
}

/// At every height, the mean of the peers' latest training losses, or a cost model's assumed loss.
fn losses(world: &World) -> Vec<Loss> {
    let mut told: Vec<_> = world
        .peers()
        .iter()
        .enumerate()
        .flat_map(|(peer, one)| {
            one.events().iter().filter_map(move |(at, event)| match event {
                Event::Trained { loss, .. } => Some((*at, peer, f64::from(*loss))),
                _ => None,
            })
        })
        .collect();
    told.sort_by_key(|(at, peer, _)| (*at, *peer));
    let mut told = told.into_iter().peekable();
    let mut last: Vec<Option<f64>> = vec![None; world.peers().len()];
    let point = |decided: &crate::world::Decided| {
        while let Some((_, peer, loss)) = told.next_if(|(at, ..)| *at <= decided.at) {
            last[peer] = Some(loss);
        }
        let known: Vec<f64> = last.iter().flatten().copied().collect();
        let mean = known.iter().sum::<f64>() / known.len().max(1) as f64;
        Loss {
            tokens: decided.tokens as f64,
            seconds: decided.at.0 as f64 / 1e6,
            megabytes: decided.sent as f64 / 1e6,
            training: match &world.peers()[0].setup.engine {
                EngineKind::Cost(model) => Some(model.losses.at(decided.tokens)),
                _ => (!known.is_empty()).then_some(mean),
            },
        }
    };
    world.decided().iter().map(point).collect()
}

/// Slots of stream 0 and the peers counted in them.
fn counted(world: &World) -> Vec<(usize, usize)> {
    let closed = world.decided().iter().flat_map(|decided| &decided.closed);
    let first = closed.filter(|(slot, _)| slot.stream == 0);
    first.flat_map(|(slot, peers)| peers.iter().map(|peer| (slot.ordinal as usize, *peer))).collect()
}
