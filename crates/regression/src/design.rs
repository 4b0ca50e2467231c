//! The terms of a model, and what its sites vote on and add up.

use std::ops::Range;

use driftless_protocol::agreed::manifest::{Column, Kind, Label, Manifest, Scale, Schema, Target};
use driftless_protocol::method::cholesky::packed;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::model::RegressionShape;
use serde::Serialize;

use crate::{calibration, curves};

/// The kind of model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Family {
    /// Least squares, for a numeric label.
    Linear,
    /// The log odds of the second class against the first.
    Logistic,
    /// The log odds of each class against the first.
    Multinomial,
    /// Proportional hazards, with a baseline hazard for each site.
    Cox,
}

/// An input column.
#[derive(Clone, Debug)]
pub(crate) struct Input {
    pub column: Column,
    /// Its terms in an equation. The first category is the reference, and has none.
    pub terms: Range<usize>,
    /// Its first cell. A cell is a set of rows that the ten-record rule protects.
    pub first_cell: usize,
}

impl Input {
    /// The names of its categories, if it has some.
    pub(crate) fn categories(&self) -> &[String] {
        if let Kind::Category(names) = &self.column.holds { names } else { &[] }
    }
}

/// The model of a table.
#[derive(Clone, Debug)]
pub struct Design {
    pub(crate) schema: Schema,
    pub(crate) family: Family,
    pub(crate) sites: usize,
    pub(crate) is_masked: bool,
    pub(crate) inputs: Vec<Input>,
    /// The terms of one equation. The first is the intercept, except in a Cox model.
    pub(crate) width: usize,
    pub(crate) equations: usize,
    /// The cells of the label's classes, which follow those of the inputs.
    pub(crate) class_cells: Range<usize>,
}

/// The places of the sums after the log-likelihood, which is the first. Those from `rows` on are sent only in the last round.
pub(crate) struct Sums {
    pub score: Range<usize>,
    pub information: Range<usize>,
    pub rows: usize,
    pub records: usize,
    /// The concordant and the comparable pairs.
    pub pairs: Range<usize>,
    /// For each input and last for the label, the sites that have left out rows for missing values, and for rare ones.
    pub missing: Range<usize>,
    pub rare: Range<usize>,
    /// The outer products of the records' scores, if rows are grouped.
    pub products: Range<usize>,
    pub curves: Range<usize>,
    /// Each site has a part of its own here, so masks do not hide it.
    pub calibration: Range<usize>,
}

impl Design {
    /// The model that so many `sites` fit to a table with this schema.
    #[must_use]
    pub fn new(schema: &Schema, sites: u16, is_masked: bool) -> Design {
        let (family, equations, classes) = match schema.outputs() {
            _ if schema.time_column().is_some() => (Family::Cox, 1, 2),
            1 => (Family::Linear, 1, 0),
            2 => (Family::Logistic, 1, 2),
            classes => (Family::Multinomial, classes - 1, classes),
        };
        let (mut inputs, mut width, mut cells) = (Vec::new(), usize::from(family != Family::Cox), 0);
        for column in schema.columns.iter().filter(|column| column.holds.inputs() > 0) {
            let levels = if let Kind::Category(names) = &column.holds { names.len() } else { 1 };
            let terms = width..width + (levels - 1).max(1);
            inputs.push(Input { column: column.clone(), terms: terms.clone(), first_cell: cells });
            (width, cells) = (terms.end, cells + levels);
        }
        let (schema, sites, class_cells) = (schema.clone(), sites.into(), cells..cells + classes);
        Design { schema, family, sites, is_masked, inputs, width, equations, class_cells }
    }

    /// The model of a session that is an exact fit, unless its sizes are not those of its schema.
    #[must_use]
    pub fn of(manifest: &Manifest) -> Option<Design> {
        let shape = manifest.model.regression()?;
        let design =
            Design::new(manifest.data.schema()?, shape.sites, manifest.method.codec() == Some(Codec::Masked));
        (design.coefficients() == shape.coefficients as usize
            && !design.schema.has_bins()
            && design.shape() == shape)
            .then_some(design)
    }

    /// The number of coefficients.
    #[must_use]
    pub fn coefficients(&self) -> usize {
        self.width * self.equations
    }

    /// The sizes for a manifest.
    #[must_use]
    pub fn shape(&self) -> RegressionShape {
        let sums = self.sums();
        RegressionShape {
            inputs: self.schema.inputs() as u32,
            outputs: self.schema.outputs() as u32,
            sites: self.sites as u16,
            coefficients: self.coefficients() as u32,
            votes: (self.class_cells.end + curves::WINDOWS * curves::groups(self).len()) as u32,
            further_sums: (sums.calibration.end - sums.rows) as u32,
        }
    }

    /// Whether the sites' sums are masked.
    #[must_use]
    pub fn is_masked(&self) -> bool {
        self.is_masked
    }

    pub(crate) fn is_grouped(&self) -> bool {
        self.schema.group_column().is_some()
    }

    /// The name of an input, or after those of the label.
    pub(crate) fn name(&self, input: usize) -> &String {
        self.inputs.get(input).map_or(&self.schema.label.name, |input| &input.column.name)
    }

    pub(crate) fn sums(&self) -> Sums {
        let (size, mut end) = (self.coefficients(), 1);
        let mut next = |length: usize| {
            end += length;
            end - length..end
        };
        Sums {
            score: next(size),
            information: next(packed(size, 0)),
            rows: next(1).start,
            records: next(1).start,
            pairs: next(2),
            missing: next(self.inputs.len() + 1),
            rare: next(self.inputs.len() + 1),
            products: next(if self.is_grouped() { packed(size, 0) } else { 0 }),
            curves: next(curves::SUMS * curves::groups(self).len()),
            calibration: next(calibration::SUMS * self.sites),
        }
    }

    /// Replaces `terms` by those of a row's `values` that are not zero, in ascending order. Numbers are standardized.
    pub(crate) fn terms(&self, values: &[f32], terms: &mut Vec<(usize, f64)>) {
        terms.clear();
        terms.extend((self.family != Family::Cox).then_some((0, 1.0)));
        for (input, value) in self.inputs.iter().zip(values) {
            terms.extend(match input.column.holds.scale() {
                Some(Scale { middle, spread }) => {
                    Some((input.terms.start, (f64::from(*value) - f64::from(middle)) / f64::from(spread)))
                }
                None => (*value > 0.0).then(|| (input.terms.start + *value as usize - 1, 1.0)),
            });
        }
    }

    /// The weights and then the biases of a dense layer with these `coefficients`, for the schema [`for_prediction`].
    pub(crate) fn dense_layer(&self, coefficients: &[f64]) -> Vec<f32> {
        let first_class = vec![0.0; self.width];
        let has_classes = matches!(self.family, Family::Logistic | Family::Multinomial);
        let (mut weights, mut biases) = (Vec::new(), Vec::new());
        for equation in
            has_classes.then_some(&first_class[..]).into_iter().chain(coefficients.chunks(self.width))
        {
            for input in &self.inputs {
                weights.extend(input.categories().first().map(|_| 0.0));
                weights.extend(&equation[input.terms.clone()]);
            }
            biases.push(if self.family == Family::Cox { 0.0 } else { equation[0] });
        }
        weights.into_iter().chain(biases).map(|value| value as f32).collect()
    }
}

/// The schema of what a model predicts. A Cox model needs no time, and gives the log hazard relative to the centres and the
/// reference categories.
#[must_use]
pub fn for_prediction(schema: &Schema) -> Schema {
    let Some((time, _)) = schema.time_column() else { return schema.clone() };
    let label = Label {
        name: "log relative hazard".into(),
        holds: Target::Value(Scale { middle: 0.0, spread: 1.0 }),
    };
    let columns = schema.columns.iter().filter(|column| *column != time).cloned().collect();
    Schema { label, columns, ..schema.clone() }
}
