//! Fits linear, logistic, multinomial and Cox models to the rows of several sites, as if they were pooled.
//!
//! A [`Design`] follows from a table's schema. Each [`Site`] turns its rows into votes and sums, which the protocol's
//! [`Newton`](driftless_protocol::method::Newton) adds up. A [`Fit`] has the estimates that follow from the last sums.

mod calibration;
mod cox;
mod curves;
mod design;
mod fit;
mod likelihood;
mod report;
mod selection;
mod site;
#[cfg(test)]
mod tests;

pub use calibration::RiskGroup;
pub use cox::{Subject, concordant_pairs};
pub use curves::{Curve, CurvePoint};
pub use design::{Design, Family, for_prediction};
pub use fit::{Estimate, Fit, Problem, Term};
pub use site::Site;
