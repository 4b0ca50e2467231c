//! Cox's partial likelihood within one site, with Efron's treatment of ties (Efron 1977, doi:10.1080/01621459.1977.10480613), and
//! Harrell's concordance.

use driftless_datasets::Encoded;

use crate::design::Design;
use crate::likelihood::{Fitted, Likelihood, add_product, dot, sparse};
use crate::selection::Row;

/// No row's log hazard is further below the highest, so that no set of rows at risk has a weight of zero.
const LOWEST: f64 = -300.0;

/// One row of survival data.
#[derive(Clone, Copy, Debug)]
pub struct Subject {
    /// The time of its event, or of its censoring.
    pub time: f32,
    /// Whether it has had the event.
    pub has_event: bool,
    /// Its log relative hazard.
    pub risk: f64,
}

/// A sum of weights, and of those weights times some terms.
#[derive(Clone)]
struct Weighted {
    weight: f64,
    terms: Vec<f64>,
}

impl Weighted {
    fn zero(size: usize) -> Weighted {
        Weighted { weight: 0.0, terms: vec![0.0; size] }
    }

    /// Adds terms. A sum of size zero keeps only the weight.
    fn add(&mut self, weight: f64, terms: impl IntoIterator<Item = (usize, f64)>) {
        self.weight += weight;
        if !self.terms.is_empty() {
            terms.into_iter().for_each(|(at, value)| self.terms[at] += weight * value);
        }
    }
}

/// A time with events.
struct EventTime {
    time: f32,
    /// The baseline hazard up to and including this time, with the mean terms of the rows at risk.
    hazard: Weighted,
    /// The same for a row whose event is at this time, which is at risk for only a part of it.
    own_hazard: Weighted,
    /// The number of events, with those mean terms.
    events: Weighted,
}

/// The sums of one site, which is a stratum.
pub(crate) fn likelihood(
    design: &Design,
    table: &Encoded,
    rows: &[Row],
    coefficients: &[f64],
    wants_products: bool,
) -> Likelihood {
    // A column that is constant here cancels, but its rounding errors would look like information.
    let mut is_varied = vec![false; coefficients.len()];
    for (at, input) in design.inputs.iter().enumerate() {
        let value = |row: &Row| table.row(row.index)[at];
        is_varied[input.terms.clone()].fill(rows.iter().any(|row| value(row) != value(&rows[0])));
    }
    let terms_of = |row: &Row| {
        let mut terms = Vec::new();
        design.terms(table.row(row.index), &mut terms);
        terms.retain(|(at, _)| is_varied[*at]);
        terms
    };
    let mut subjects: Vec<Subject> = rows
        .iter()
        .map(|row| Subject {
            time: table.times[row.index],
            has_event: table.labels[row.index] == 1,
            risk: dot(&terms_of(row), coefficients),
        })
        .collect();
    let highest = subjects.iter().map(|subject| subject.risk).fold(f64::MIN, f64::max);
    subjects.iter_mut().for_each(|subject| subject.risk = (subject.risk - highest).max(LOWEST));

    let mut sums = Likelihood::zero(coefficients.len(), wants_products);
    let times = event_times(&subjects, |at| terms_of(&rows[at]), &mut sums);
    let mut score = vec![0.0; coefficients.len()];
    for (at, (row, subject)) in rows.iter().zip(&subjects).enumerate() {
        let (terms, weight, observed) = (terms_of(row), subject.risk.exp(), f64::from(subject.has_event));
        let mut expected = 0.0;
        if let Some(last) = times[..times.partition_point(|one| one.time <= subject.time)].last() {
            let hazard = if subject.has_event { &last.own_hazard } else { &last.hazard };
            expected = weight * hazard.weight;
            terms.iter().for_each(|(at, value)| score[*at] += (observed - expected) * value);
            // These parts of the score residuals add up to zero, so only the outer products need them.
            for ((score, hazard), mean) in score.iter_mut().zip(&hazard.terms).zip(&last.events.terms) {
                *score += weight * hazard - observed * mean / last.events.weight;
            }
            add_product(&mut sums.information, (0, 0), expected, &terms);
        }
        sums.fitted.push(Fitted { record: row.record, risk: subject.risk, expected, observed });
        if rows.get(at + 1).is_none_or(|next| next.record != row.record) {
            sums.add_record(&mut score);
        }
    }
    sums
}

/// The times with events, in ascending order. It adds to `sums` what depends on the rows at risk together.
fn event_times(
    subjects: &[Subject],
    terms_of: impl Fn(usize) -> Vec<(usize, f64)>,
    sums: &mut Likelihood,
) -> Vec<EventTime> {
    let size = sums.score.len();
    let zero = Weighted::zero(if sums.products.is_some() { size } else { 0 });
    let (mut times, mut at_risk) = (Vec::new(), Weighted::zero(size));
    for tied in latest_first(subjects).chunk_by(|one, next| subjects[*one].time == subjects[*next].time) {
        let (mut ending, mut events) = (Weighted::zero(size), 0);
        for at in tied.iter().copied() {
            let (Subject { risk, has_event, .. }, terms) = (subjects[at], terms_of(at));
            at_risk.add(risk.exp(), terms.iter().copied());
            if has_event {
                ending.add(risk.exp(), terms);
                (sums.log, events) = (sums.log + risk, events + 1);
            }
        }
        let mut now = EventTime {
            time: subjects[tied[0]].time,
            hazard: zero.clone(),
            own_hazard: zero.clone(),
            events: zero.clone(),
        };
        for gone in (0..events).map(|event| f64::from(event) / f64::from(events)) {
            let weight = at_risk.weight - gone * ending.weight;
            let mean =
                at_risk.terms.iter().zip(&ending.terms).map(|(all, ending)| (all - gone * ending) / weight);
            let mean = sparse(&Vec::from_iter(mean));
            sums.log -= weight.ln();
            add_product(&mut sums.information, (0, 0), -1.0, &mean);
            now.hazard.add(1.0 / weight, mean.iter().copied());
            now.own_hazard.add((1.0 - gone) / weight, mean.iter().copied());
            now.events.add(1.0, mean);
        }
        times.extend((events > 0).then_some(now));
    }
    times.reverse();
    let mut before = zero;
    for now in &mut times {
        for hazard in [&mut now.hazard, &mut now.own_hazard] {
            hazard.weight += before.weight;
            hazard.terms.iter_mut().zip(&before.terms).for_each(|(own, before)| *own += before);
        }
        before = now.hazard.clone();
    }
    times
}

/// The indices by falling time. Among equal times, the censored rows come first.
fn latest_first(subjects: &[Subject]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..subjects.len()).collect();
    order.sort_by(|one, other| {
        let (one, other) = (subjects[*one], subjects[*other]);
        other.time.total_cmp(&one.time).then(one.has_event.cmp(&other.has_event))
    });
    order
}

/// The pairs in which the earlier event has the higher risk, with half of those of equal risk, and all pairs whose order is known.
#[must_use]
pub fn concordant_pairs(subjects: &[Subject]) -> [f64; 2] {
    let mut risks: Vec<f64> = subjects.iter().map(|subject| subject.risk).collect();
    risks.sort_by(f64::total_cmp);
    // A Fenwick tree counts the later rows by the ranks of their risks.
    let (mut tree, mut later, mut pairs) = (vec![0_u32; risks.len() + 1], 0.0, [0.0; 2]);
    let rank = |at: &usize| risks.partition_point(|risk| *risk < subjects[*at].risk) + 1;
    let key = |at: &usize| (subjects[*at].time, subjects[*at].has_event);
    for tied in latest_first(subjects).chunk_by(|one, next| key(one) == key(next)) {
        let up_to = |rank: usize| {
            let nodes = std::iter::successors(Some(rank), |node| (*node > 0).then(|| node & (node - 1)));
            nodes.map(|node| f64::from(tree[node])).sum::<f64>()
        };
        for at in tied.iter().filter(|at| subjects[**at].has_event) {
            pairs = [pairs[0] + (up_to(rank(at) - 1) + up_to(rank(at))) / 2.0, pairs[1] + later];
        }
        for at in tied {
            let nodes =
                std::iter::successors(Some(rank(at)), |node| Some(node + (1 << node.trailing_zeros())));
            nodes.take_while(|node| *node <= risks.len()).for_each(|node| tree[node] += 1);
            later += 1.0;
        }
    }
    pairs
}
