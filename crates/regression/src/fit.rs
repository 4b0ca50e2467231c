//! The estimates of a finished fit, in the units of the table's columns.

use driftless_protocol::agreed::manifest::{Scale, Schema, Target};
use driftless_protocol::method::Newton;
use driftless_protocol::method::cholesky::{Cholesky, packed};
use serde::Serialize;
use statrs::distribution::{ContinuousCDF, StudentsT};

use crate::calibration::{self, RiskGroup};
use crate::curves::{self, Curve};
use crate::design::{Design, Family};

/// The half width of a 95% interval, in standard errors.
pub(crate) const NORMAL_QUANTILE: f64 = 1.959_963_984_540_054;
/// A coefficient of a standardized column has converged if one more step would change it by less than this, or this share of it.
const CONVERGED: f64 = 1e-5;
/// A term takes part in a linear dependence if it makes up this share of it.
const INVOLVED: f64 = 1e-4;

/// Why a term has no estimate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Problem {
    /// It has one value in all rows that are used, or for a Cox model in those at risk at each site.
    Constant,
    /// Other terms determine it.
    Collinear,
    /// The likelihood has no maximum in it, because some rows are predicted perfectly.
    Separation,
}

/// A coefficient with its uncertainty.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Estimate {
    /// The maximum-likelihood estimate.
    pub coefficient: f64,
    /// Its standard error.
    pub standard_error: f64,
    /// Its 95% Wald interval.
    pub interval: [f64; 2],
    /// The two-sided p-value of the hypothesis that it is zero.
    pub p_value: f64,
}

/// One term of an equation.
#[derive(Clone, Debug, Serialize)]
pub struct Term {
    /// The class whose log odds the equation has, if the label has classes.
    pub class: Option<String>,
    /// The column. The intercept has none.
    pub column: Option<String>,
    /// The category, unless the term is a slope.
    pub category: Option<String>,
    /// The category that it is compared with.
    pub reference: Option<String>,
    /// Its estimate, if it has one.
    pub estimate: Option<Estimate>,
    /// Otherwise, the reason.
    pub problem: Option<Problem>,
}

/// The result of an exact fit. It is the same at every site.
#[derive(Clone, Debug, Serialize)]
pub struct Fit {
    /// The kind of model.
    pub family: Family,
    /// The rows that were used at all sites.
    pub rows: u64,
    /// Their number of groups, if the standard errors are cluster-robust.
    pub groups: Option<u64>,
    /// The columns whose missing values have left out rows.
    pub missing: Vec<String>,
    /// The columns whose rare values have left out rows.
    pub rare: Vec<String>,
    /// The terms of all equations.
    pub terms: Vec<Term>,
    /// Harrell's concordance of a Cox model, over the pairs within each site.
    pub concordance: Option<f64>,
    /// The Kaplan-Meier curves of survival data.
    pub curves: Vec<Curve>,
    /// The groups of each site, in the order of the sites' keys. A site may have none.
    pub calibration: Vec<Vec<RiskGroup>>,
    /// The weights and then the biases of the dense layer that makes the predictions.
    #[serde(skip)]
    pub parameters: Vec<f32>,
}

/// What a term's estimate is computed from.
struct Inference<'a> {
    design: &'a Design,
    sums: Vec<f64>,
    factor: Cholesky,
    /// For the standardized columns.
    coefficients: Vec<f64>,
    problems: Vec<Option<Problem>>,
}

/// The sets of coefficients that determine each other. The last of each is the one that the others determine.
fn dependences(information: &[f64], size: usize) -> Vec<Vec<usize>> {
    let factor = Cholesky::new(information, size);
    let length = |at: usize| information[packed(at, at)].max(0.0).sqrt();
    let involved = |at: usize| {
        let weights = factor.solve(&Vec::from_iter((0..size).map(|other| information[packed(at, other)])));
        (0..at)
            .filter(|other| weights[*other].abs() * length(*other) > INVOLVED * length(at))
            .chain([at])
            .collect()
    };
    (0..size).filter(|at| factor.is_dependent(*at)).map(involved).collect()
}

impl<'a> Inference<'a> {
    fn new(design: &'a Design, latest: &[f32], first: &[f32]) -> Inference<'a> {
        let (layout, at) = (design.shape().layout(), design.sums());
        let (sums, first) = (Newton::sums(&latest[layout.sums.clone()]), Newton::sums(&first[layout.sums]));
        let factor = Cholesky::new(&sums[at.information.clone()], design.coefficients());
        let steps = factor.solve(&sums[at.score]);
        let coefficients: Vec<f64> =
            latest.iter().zip(&steps).map(|(value, step)| f64::from(*value) + step).collect();
        let (size, mut problems) = (coefficients.len(), vec![None; coefficients.len()]);
        let is_intercept = |at: &usize| design.family != Family::Cox && at.is_multiple_of(design.width);
        // All rows have the same weight in the first sums.
        for terms in dependences(&first[at.information.clone()], size) {
            match terms.split_last() {
                Some((last, others)) if others.iter().all(is_intercept) => {
                    problems[*last] = Some(Problem::Constant)
                }
                _ => terms.iter().for_each(|term| problems[*term] = Some(Problem::Collinear)),
            }
        }
        // Information that has gone since then was in rows that are now predicted perfectly.
        let mut lost = dependences(&sums[at.information], size);
        lost.retain(|terms| terms.last().is_some_and(|last| problems[*last].is_none()));
        let moving = (0..size).filter(|at| steps[*at].abs() > CONVERGED * coefficients[*at].abs().max(1.0));
        for term in lost.concat().into_iter().chain(moving) {
            problems[term].get_or_insert(Problem::Separation);
        }
        Inference { design, sums, factor, coefficients, problems }
    }

    /// The estimate of `constant` plus a weighted sum of coefficients.
    fn estimate(&self, constant: f64, weights: &[(usize, f64)]) -> Estimate {
        let (at, size) = (self.design.sums(), self.coefficients.len());
        let mut direction = vec![0.0; size];
        weights.iter().for_each(|(term, weight)| direction[*term] = *weight);
        let solved = self.factor.solve(&direction);
        let (rows, groups) = (self.sums[at.rows], self.sums[at.records]);
        let residual = rows - (0..size).filter(|term| !self.factor.is_dependent(*term)).count() as f64;
        let dot = |vector: &[f64]| vector.iter().zip(&direction).map(|(one, other)| one * other).sum::<f64>();
        let products = &self.sums[at.products];
        let sandwich = || {
            (0..size * size)
                .map(|at| solved[at / size] * products[packed(at / size, at % size)] * solved[at % size])
                .sum::<f64>()
        };
        // The corrections for few groups are those of Stata and statsmodels, and a Cox model has none, as in R.
        let (variance, degrees) = match (self.design.family, self.design.is_grouped()) {
            (Family::Linear, false) => (dot(&solved) * -2.0 * self.sums[0] / residual, residual),
            (_, false) => (dot(&solved), f64::INFINITY),
            (Family::Cox, true) => (sandwich(), f64::INFINITY),
            (family, true) => (
                sandwich() * groups / (groups - 1.0) * (rows - 1.0) / residual,
                if family == Family::Linear { groups - 1.0 } else { f64::INFINITY },
            ),
        };
        let (coefficient, standard_error) = (constant + dot(&self.coefficients), variance.max(0.0).sqrt());
        let distribution =
            StudentsT::new(0.0, 1.0, degrees.max(1.0)).expect("the degrees of freedom are positive");
        let half = standard_error
            * if degrees.is_finite() { distribution.inverse_cdf(0.975) } else { NORMAL_QUANTILE };
        let p_value = 2.0 * distribution.sf((coefficient / standard_error).abs().max(0.0));
        Estimate { coefficient, standard_error, interval: [coefficient - half, coefficient + half], p_value }
    }

    /// The terms of one equation, whose label has this scale.
    fn terms(&self, equation: usize, class: Option<&String>, label: Scale) -> Vec<Term> {
        let (first, unit) = (equation * self.design.width, f64::from(label.spread));
        let term = |column: Option<&String>, constant: f64, weights: &[(usize, f64)]| {
            let problem = weights.iter().find_map(|(at, _)| self.problems[*at]);
            let estimate = problem.is_none().then(|| self.estimate(constant, weights));
            Term {
                class: class.cloned(),
                column: column.cloned(),
                category: None,
                reference: None,
                estimate,
                problem,
            }
        };
        let (mut terms, mut intercept) = (Vec::new(), vec![(first, unit)]);
        for input in &self.design.inputs {
            let (at, name) = (first + input.terms.start, Some(&input.column.name));
            if let Some(Scale { middle, spread }) = input.column.holds.scale() {
                terms.push(term(name, 0.0, &[(at, unit / f64::from(spread))]));
                let is_part = middle != 0.0 && self.problems[at] != Some(Problem::Constant);
                intercept.extend(is_part.then(|| (at, -unit * f64::from(middle) / f64::from(spread))));
            }
            for (category, at) in input.categories().iter().skip(1).zip(at..) {
                if category == Schema::OTHER && self.problems[at] == Some(Problem::Constant) {
                    continue;
                }
                let reference = input.categories().first().cloned();
                terms.push(Term {
                    category: Some(category.clone()),
                    reference,
                    ..term(name, 0.0, &[(at, unit)])
                });
            }
        }
        let intercept =
            (self.design.family != Family::Cox).then(|| term(None, label.middle.into(), &intercept));
        intercept.into_iter().chain(terms).collect()
    }
}

impl Fit {
    /// Reads the three arrays of a session's state. Returns `None` unless the fit has finished.
    #[must_use]
    pub fn new(design: &Design, [outer, latest, first]: &[Vec<f32>; 3]) -> Option<Fit> {
        let (layout, at) = (design.shape().layout(), design.sums());
        if outer[layout.rounds] as u32 != Newton::ROUNDS {
            return None;
        }
        let inference = Inference::new(design, latest, first);
        let (classes, label) = match &design.schema.label.holds {
            Target::Classes(names) => (&names[1..], Scale { middle: 0.0, spread: 1.0 }),
            Target::Value(scale) => (&[][..], *scale),
        };
        let sums = &inference.sums;
        let names = |counts: &[f64]| {
            (0..counts.len()).filter(|at| counts[*at] > 0.0).map(|at| design.name(at).clone()).collect()
        };
        let unit = |mean: f64| mean * f64::from(label.spread) + f64::from(label.middle);
        let pairs = &sums[at.pairs];
        Some(Fit {
            family: design.family,
            rows: sums[at.rows] as u64,
            groups: design.is_grouped().then(|| sums[at.records] as u64),
            missing: names(&sums[at.missing]),
            rare: names(&sums[at.rare]),
            terms: (0..design.equations)
                .flat_map(|equation| inference.terms(equation, classes.get(equation), label))
                .collect(),
            concordance: (pairs[1] > 0.0).then(|| pairs[0] / pairs[1]),
            curves: curves::read(design, &outer[layout.votes], &sums[at.curves]),
            calibration: sums[at.calibration]
                .chunks(calibration::SUMS)
                .map(|sums| calibration::read(sums, unit))
                .collect(),
            parameters: design.dense_layer(&inference.coefficients),
        })
    }
}
