//! A linear model's coefficients in the units of the table's columns.

use driftless_datasets::{LIMIT, Layer};
use driftless_protocol::agreed::manifest::{Column, Gaps, Kind, Schema, Target};
use serde::Serialize;

use super::model_card::plain;
use driftless_output::significant;

/// A card lists at most this many terms. `model.json` has all.
const MAX_SHOWN: usize = 500;

/// A numeric label, or the log odds of a class against the first one, as a sum of terms.
#[derive(Debug, Serialize)]
pub(super) struct Equation<'s> {
    class: Option<&'s str>,
    reference_class: Option<&'s str>,
    intercept: f64,
    terms: Vec<Term<'s>>,
}

#[derive(Debug, Serialize)]
struct Term<'s> {
    column: &'s str,
    #[serde(flatten)]
    part: Part<'s>,
    coefficient: f64,
}

/// What a coefficient is multiplied by.
#[derive(Debug, Serialize)]
#[serde(tag = "term", rename_all = "lowercase")]
enum Part<'s> {
    /// The value, limited to this range, minus `from`.
    Slope { from: Option<f32>, to: Option<f32> },
    /// 1 for this category.
    Category { category: &'s str, reference: &'s str },
    /// 1 for a missing value, which has no other term.
    Missing,
}

/// The equations of a model, if it is linear.
pub(super) fn equations<'s>(schema: &'s Schema, layers: &[Layer]) -> Option<Vec<Equation<'s>>> {
    let [Layer::Dense { weight, bias }] = layers else { return None };
    let row =
        |output: usize| weight[output * schema.inputs()..][..schema.inputs()].iter().copied().map(f64::from);
    Some(match &schema.label.holds {
        Target::Value(scale) => {
            let (centre, scale) = (f64::from(scale.middle), f64::from(scale.spread));
            vec![Equation::new(
                schema,
                centre + scale * f64::from(bias[0]),
                row(0).map(|weight| scale * weight),
            )]
        }
        Target::Classes(names) => {
            let against_first = |class: usize| {
                let weights = row(class).zip(row(0)).map(|(own, first)| own - first);
                let equation = Equation::new(schema, f64::from(bias[class]) - f64::from(bias[0]), weights);
                Equation { class: Some(&names[class]), reference_class: Some(&names[0]), ..equation }
            };
            (1..names.len()).map(against_first).collect()
        }
    })
}

impl<'s> Equation<'s> {
    /// Converts the bias and the weights of the encoded inputs.
    fn new(schema: &'s Schema, bias: f64, mut weights: impl Iterator<Item = f64>) -> Equation<'s> {
        let mut equation =
            Equation { class: None, reference_class: None, intercept: bias, terms: Vec::new() };
        for Column { name, holds } in &schema.columns {
            let weights: Vec<f64> = weights.by_ref().take(holds.inputs()).collect();
            let Some((constant, mut parts)) = parts(holds, &weights) else { continue };
            // All inputs of a missing value are zero.
            parts.extend((schema.gaps == Gaps::Filled).then_some((Part::Missing, -constant)));
            equation.intercept += constant;
            equation.terms.extend(parts.into_iter().map(|(part, coefficient)| Term {
                column: name,
                part,
                coefficient,
            }));
        }
        equation
    }

    fn table(&self, label: &str) -> String {
        let (title, ratio_head, ratio_rule) = match self.class.zip(self.reference_class) {
            Some((class, first)) => (
                format!("Log odds of {} = {} against {}", plain(label), plain(class), plain(first)),
                " Odds ratio |",
                "---|",
            ),
            None => (format!("Prediction of {}", plain(label)), "", ""),
        };
        let line = |column: &str, part: &str, coefficient: f64, has_ratio: bool| {
            let ratio = match self.class {
                Some(_) if has_ratio => format!(" {} |", significant(coefficient.exp(), 6)),
                Some(_) => " |".into(),
                None => String::new(),
            };
            format!("| {} | {part} | {} |{ratio}\n", plain(column), significant(coefficient, 6))
        };
        let term = |term: &Term<'_>| {
            line(term.column, &term.part.text(), term.coefficient, !matches!(term.part, Part::Missing))
        };
        format!(
            "\n{title}:\n\n| Column | Term | Coefficient |{ratio_head}\n|---|---|---|{ratio_rule}\n{}{}",
            line("", "intercept", self.intercept, false),
            self.terms.iter().map(term).collect::<String>()
        )
    }
}

/// What an input column adds to the intercept, and its coefficients.
fn parts<'s>(kind: &'s Kind, weights: &[f64]) -> Option<(f64, Vec<(Part<'s>, f64)>)> {
    let (first, others) = weights.split_first()?;
    if let Kind::Category(names) = kind {
        let part = |(name, weight): (&'s String, &f64)| {
            (Part::Category { category: name, reference: &names[0] }, weight - first)
        };
        return Some((*first, names[1..].iter().zip(others).map(part).collect()));
    }
    let scale = kind.scale()?;
    let slope = first / f64::from(scale.spread);
    let mut constant = -slope * f64::from(scale.middle);
    let edges = if let Kind::Binned(bins) = kind { &bins.edges[..] } else { &[] };
    let mut parts = vec![(Part::Slope { from: None, to: edges.first().copied() }, slope)];
    // A bin's input rises from `offset - 1` at its lower edge to `offset + 1` at its upper one.
    for (((bin, offset), weight), ends) in kind.ramps().zip(others).zip(edges.windows(2)) {
        constant += weight * (f64::from(offset) - 1.0);
        parts.push((
            Part::Slope { from: Some(ends[0]), to: Some(ends[1]) },
            slope + weight / f64::from(bin.spread),
        ));
    }
    parts.extend(edges.last().map(|last| (Part::Slope { from: Some(*last), to: None }, slope)));
    Some((constant, parts))
}

impl Part<'_> {
    fn text(&self) -> String {
        match self {
            Part::Slope { from, to } => {
                let end = |word: &str, edge: &Option<f32>| {
                    edge.map_or(String::new(), |edge| format!(" {word} {edge}"))
                };
                format!("per unit{}{}", end("from", from), end("up to", to))
            }
            Part::Category { category, reference } => {
                format!("{} against {}", plain(category), plain(reference))
            }
            Part::Missing => "in place of a missing value".into(),
        }
    }
}

/// The card's section.
pub(super) fn section(schema: &Schema, equations: &[Equation<'_>]) -> String {
    let tables: String = match equations.iter().map(|equation| equation.terms.len()).sum() {
        0..=MAX_SHOWN => equations.iter().map(|equation| equation.table(&schema.label.name)).collect(),
        terms => format!("\nThe model has {terms} terms, which are listed in `model.json`.\n"),
    };
    format!(
        "\n## Coefficients\n{tables}\nCoefficients are in the columns' own units, and dates count in days since 1970. They hold for \
         values within {LIMIT} scales of the column's centre.\n\n**This is no exact fit:** there are no standard \
         errors, confidence intervals or p-values for these coefficients. They come from gradient descent, so weight decay, early \
         stopping, clipping and noise can move them away from the maximum-likelihood estimates.\n"
    )
}

#[cfg(test)]
mod tests {
    use driftless_protocol::agreed::manifest::{Bins, Label, Scale};

    use super::*;

    fn card(holds: Kind, target: Target, weight: &[f32], bias: &[f32]) -> String {
        let (label, columns) =
            (Label { name: "y".into(), holds: target }, vec![Column { name: "a|b".into(), holds }]);
        let schema = Schema { label, gaps: Gaps::Filled, columns, balanced: false };
        section(
            &schema,
            &equations(&schema, &[Layer::Dense { weight: weight.into(), bias: bias.into() }]).unwrap(),
        )
    }

    #[test]
    fn classes_and_categories_are_compared_with_the_first() {
        let names = |names: &str| names.split(' ').map(String::from).collect();
        let weight = [1.0, 2.0, 3.0, 5.0, 0.0, -1.0];
        let text =
            card(Kind::Category(names("f m")), Target::Classes(names("p q r")), &weight, &[0.5, 1.0, 0.0]);
        // The logits are 1.5, 4 and 0 for f, and 2.5, 6 and -1 for m.
        assert!(
            text.contains("intercept | 2.50000 | |\n| a\\|b | m against f | 1.00000 | 2.71828 |"),
            "{text}"
        );
        assert!(
            text.contains("intercept | -1.50000 | |\n| a\\|b | m against f | -2.00000 | 0.135335 |"),
            "{text}"
        );
    }

    #[test]
    fn bins_become_slopes_in_the_units_of_the_column_and_the_label() {
        let bins =
            Kind::Binned(Bins { middle: 50.0, spread: 10.0, edges: vec![40.0, 50.0, 70.0], date: false });
        let text =
            card(bins, Target::Value(Scale { middle: 100.0, spread: 20.0 }), &[1.0, 0.5, -2.0], &[0.25]);
        // At 0, 40, 50 and 70 the model predicts 10, 90, 130 and 90, and without a value 105.
        for row in [
            "intercept | 10.0000",
            "unit up to 40 | 2.00000",
            "from 40 up to 50 | 4.00000",
            "from 50 up to 70 | -2.00000",
            "from 70 | 2.00000",
            "missing value | 95.0000",
        ] {
            assert!(text.contains(row), "{row}: {text}");
        }
    }
}
