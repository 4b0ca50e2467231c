//! Seeded consortia, whose updates are added up as the protocol does it. The end-to-end tests compare public tables with statsmodels.

use driftless_datasets::Reading;
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::manifest::{Column, Gaps, Kind, Label, Scale, Schema, Target};
use driftless_protocol::method::Newton;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::likelihood::Likelihood;
use crate::selection::Selection;
use crate::{Design, Estimate, Fit, Problem, Site, Subject, concordant_pairs, cox};

const UNIT: Kind = Kind::Number(Scale { middle: 0.0, spread: 1.0 });
const TIME: (&str, Kind) = ("time", Kind::Time(Scale { middle: 5.0, spread: 2.0 }));

fn names(names: &str) -> Vec<String> {
    names.split(' ').map(String::from).collect()
}

/// A schema whose label `y` has these classes, or else is a number.
fn schema(columns: &[(&str, Kind)], classes: Option<&str>) -> Schema {
    let holds = classes
        .map_or(Target::Value(Scale { middle: 0.0, spread: 1.0 }), |classes| Target::Classes(names(classes)));
    let columns =
        columns.iter().map(|(name, holds)| Column { name: (*name).into(), holds: holds.clone() }).collect();
    Schema { label: Label { name: "y".into(), holds }, gaps: Gaps::Filled, columns, balanced: false }
}

fn table(schema: &Schema, rows: &[String]) -> driftless_datasets::Encoded {
    let (folder, header) = (
        tempfile::tempdir().unwrap(),
        String::from_iter(schema.columns.iter().map(|column| format!("{},", column.name))),
    );
    let files = [folder.path().join("rows.csv")];
    std::fs::write(&files[0], format!("{header}y\n{}\n", rows.join("\n"))).unwrap();
    driftless_datasets::read(&files, schema, &Reading { is_exact: true, ..Reading::default() }).unwrap()
}

/// The fit, and the sums of each site's last update.
fn try_fit(
    schema: &Schema,
    sites: &[Vec<String>],
    is_masked: bool,
    least_rows: u64,
) -> Result<(Fit, Vec<Vec<f64>>), String> {
    let design = Design::new(schema, sites.len() as u16, is_masked);
    let (keys, sums) = (
        Vec::from_iter((0..sites.len()).map(|site| PeerKey([site as u8; 32]))),
        design.shape().layout().sums,
    );
    let mut sites: Vec<Site> =
        sites.iter().map(|rows| Site::new(design.clone(), table(schema, rows))).collect::<Result<_, _>>()?;
    sites.iter_mut().for_each(|site| site.least_rows = least_rows);
    let (mut arrays, mut updates) = ([(); 3].map(|()| vec![0.0; sums.end]), Vec::new());
    for _ in 0..Newton::ROUNDS {
        updates = sites
            .iter_mut()
            .zip(&keys)
            .map(|(site, key)| site.update(key, &arrays[0]))
            .collect::<Result<_, _>>()?;
        let total =
            Vec::from_iter((0..sums.end).map(|at| updates.iter().map(|update| update[at]).sum::<f32>()));
        Newton::step(design.shape(), &mut arrays, &total, &keys);
    }
    Ok((
        Fit::new(&design, &arrays).unwrap(),
        updates.iter().map(|update| Newton::sums(&update[sums.clone()])).collect(),
    ))
}

fn fit(schema: &Schema, sites: &[Vec<String>]) -> Fit {
    try_fit(schema, sites, sites.len() > 2, 0).unwrap().0
}

fn problems(fit: &Fit) -> Vec<Option<Problem>> {
    fit.terms.iter().map(|term| term.problem).collect()
}

#[track_caller]
fn assert_close(found: Option<Estimate>, coefficient: f64, standard_error: f64) {
    let found = found.unwrap();
    let errors = [found.coefficient - coefficient, found.standard_error - standard_error];
    assert!(
        errors.iter().all(|error| error.abs() < 1e-5 * standard_error),
        "{found:?}, and not {coefficient} ± {standard_error}"
    );
}

/// Rows of the categories `a`, `b` and `c`, with so many of class 0 and of class 1.
fn counted(counts: [[usize; 2]; 3]) -> Vec<String> {
    let of_category = |(name, counts): (&str, [usize; 2])| {
        [0, 1].map(|class| vec![format!("{name},{class}"); counts[class]]).concat()
    };
    ["a", "b", "c"].into_iter().zip(counts).flat_map(of_category).collect()
}

#[test]
fn odds_ratios_are_those_of_the_pooled_table_with_rare_categories_and_a_site_without_events() {
    let schema = schema(&[("x", Kind::Category(names("a b c")))], Some("0 1"));
    for mut random in (0..12).map(StdRng::seed_from_u64) {
        let mut draw = |counts: [std::ops::Range<usize>; 2]| {
            [(); 3].map(|()| counts.clone().map(|range| random.random_range(range)))
        };
        let sites = [draw([10..60, 4..30]), draw([5..9, 0..1]), draw([3..5, 1..3])];
        let (found, cell) = (fit(&schema, &sites.map(counted)), |x: usize, y: usize| {
            sites.iter().map(|site| site[x][y] as f64).sum::<f64>()
        });
        for x in [1, 2] {
            // Woolf's formula.
            let variance =
                [cell(0, 0), cell(0, 1), cell(x, 0), cell(x, 1)].iter().map(|count| 1.0 / count).sum::<f64>();
            assert_close(
                found.terms[x].estimate,
                (cell(x, 1) * cell(0, 0) / cell(x, 0) / cell(0, 1)).ln(),
                variance.sqrt(),
            );
        }
        assert!(found.calibration[1..].iter().all(Vec::is_empty) && found.rare.is_empty());
    }
}

#[test]
fn separation_gives_no_number_and_leaves_the_other_terms_right() {
    let (schema, separated) =
        (schema(&[("x", Kind::Category(names("a b c")))], Some("0 1")), Some(Problem::Separation));
    for size in [10, 100, 3000] {
        let found = fit(&schema, &[counted([[size, size], [size, 2 * size], [10, 0]])]);
        assert_eq!(problems(&found), [None, None, separated]);
        assert_close(found.terms[1].estimate, 2_f64.ln(), (3.5 / size as f64).sqrt());
        assert_eq!(
            problems(&fit(&schema, &[counted([[10, 0], [size, size], [size, size]])])),
            [separated; 3]
        );
        assert_eq!(problems(&fit(&schema, &[counted([[size, 0], [0, size], [0, size]])])), [separated; 3]);
    }
    let rows = (0..60).map(|at| format!("{},{}", f64::from(at) / 30.0, u8::from(at > 25))).collect();
    assert_eq!(problems(&fit(&self::schema(&[("x", UNIT)], Some("0 1")), &[rows])), [separated; 2]);
    let rows = (0..60).map(|at| format!("{},{at},{}", ["a", "b"][at % 2], at % 2)).collect();
    assert_eq!(
        problems(&fit(&self::schema(&[("x", Kind::Category(names("a b"))), TIME], Some("0 1")), &[rows])),
        [separated]
    );
}

#[test]
fn a_slope_has_the_textbook_value_at_every_scale_beside_constant_collinear_and_missing_columns() {
    for (power, mut random) in (-4..=4).zip((0..).map(StdRng::seed_from_u64)) {
        let unit = 100_f32.powi(power);
        let points: Vec<(f32, f32)> =
            (0..90).map(|_| random.random::<(f32, f32)>()).map(|(x, noise)| (x * unit, x + noise)).collect();
        let scaled = Kind::Number(Scale { middle: 0.4 * unit, spread: 0.3 * unit });
        let mut rows: Vec<String> = points.iter().map(|(x, y)| format!("{x:e},7,{y}")).collect();
        rows.push(format!("{unit:e},,1000"));
        let found = fit(
            &schema(&[("x", scaled.clone()), ("k", UNIT)], None),
            &[&rows[..30], &rows[30..50], &rows[50..]].map(Vec::from),
        );
        let mean = |of: &dyn Fn(f64, f64) -> f64| {
            points.iter().map(|(x, y)| of((*x).into(), (*y).into())).sum::<f64>() / 90.0
        };
        let (x0, y0) = (mean(&|x, _| x), mean(&|_, y| y));
        let (spread, product) = (mean(&|x, _| (x - x0).powi(2)), mean(&|x, y| (x - x0) * (y - y0)));
        let (slope, variance) =
            (product / spread, (mean(&|_, y| (y - y0).powi(2)) - product * product / spread) / 88.0);
        assert_close(found.terms[1].estimate, slope, (variance / spread).sqrt());
        assert_close(found.terms[0].estimate, y0 - slope * x0, (variance * (1.0 + x0 * x0 / spread)).sqrt());
        assert_eq!(
            (found.terms[2].problem, found.rows, found.missing),
            (Some(Problem::Constant), 90, names("k"))
        );

        let rows = points
            .iter()
            .zip(0..)
            .map(|((x, y), at)| format!("{x:e},{at},{:e},{y}", x / unit * 2.54 + 1.0))
            .collect();
        let found = fit(&schema(&[("x", scaled), ("other", UNIT), ("same", UNIT)], None), &[rows]);
        assert_eq!(problems(&found), [true, true, false, true].map(|is| is.then_some(Problem::Collinear)));
    }
}

/// The information of a marker's term with itself is the number of marked rows in a sum.
#[test]
fn no_sum_covers_fewer_rows_than_a_site_requires() {
    let schema = schema(&[("marker", Kind::Category(names("a b c d"))), ("flag", UNIT)], None);
    let (mut refused, mut pruned) = (0, 0);
    for (seed, mut random) in (0..60).map(|seed| (seed, StdRng::seed_from_u64(seed))) {
        let (is_masked, least_rows) = (seed % 2 == 0, random.random_range(0..25));
        let mut site = |_| {
            let row = |random: &mut StdRng| {
                let marker = ["a", "a", "a", "a", "a", "b", "b", "b", "c", "d"][random.random_range(0..10)];
                format!("{marker},{},{}", u8::from(random.random_bool(0.15)), random.random::<f32>())
            };
            Vec::from_iter((0..random.random_range(30..120)).map(|_| row(&mut random)))
        };
        let sites = [0; 3].map(&mut site);
        let Ok((found, sums)) = try_fit(&schema, &sites, is_masked, least_rows) else {
            refused += 1;
            continue;
        };
        let at = Design::new(&schema, 3, is_masked).sums();
        assert!(sums.iter().all(|sums| sums[at.rows] >= least_rows.max(15) as f64), "seed {seed}");
        assert!(
            found.calibration.concat().iter().all(|group| group.rows >= least_rows.max(10)),
            "seed {seed}"
        );
        for term in 1..5 {
            let each = sums.iter().map(|sums| {
                sums[at.information.start + driftless_protocol::method::cholesky::packed(term, term)]
            });
            let visible = if is_masked { vec![each.sum()] } else { Vec::from_iter(each) };
            assert!(visible.iter().all(|rows| *rows == 0.0 || *rows >= 10.0), "seed {seed}: {visible:?}");
        }
        let is_whole = found.rows as usize == sites.concat().len();
        assert_eq!(found.rare.is_empty(), is_whole, "seed {seed}");
        pruned += usize::from(!is_whole);
    }
    assert!(refused > 0 && pruned > 20, "{refused} {pruned}");
}

#[test]
fn without_masks_a_rare_outcome_is_refused() {
    let schema = schema(&[("x", Kind::Category(names("a b c")))], Some("0 1"));
    let refusal = try_fit(&schema, &[counted([[20, 3]; 3])], false, 0).unwrap_err();
    assert!(refusal.contains("some value of y"), "{refusal}");
}

#[test]
fn curves_are_the_pooled_product_limit_and_no_interval_has_few_events() {
    let schema = schema(&[("x", Kind::Category(names("a b (other)"))), TIME], Some("0 1"));
    for (seed, mut random) in (0..8).map(|seed| (seed, StdRng::seed_from_u64(seed))) {
        let mut subject = |_| {
            let (x, censored) = (random.random_range(0..2), random.random_range(0.0..14.0));
            let time = -random.random::<f64>().ln() * [4.0, 8.0][x];
            (x, (time.min(censored) * 8.0).ceil() / 8.0, time < censored)
        };
        let subjects = Vec::from_iter((0..900).map(&mut subject));
        let rows = Vec::from_iter(
            subjects.iter().map(|(x, time, event)| format!("{},{time},{}", ["a", "b"][*x], u8::from(*event))),
        );
        let sites = Vec::from_iter(rows.chunks(900 / (1 + seed as usize % 3)).map(Vec::from));
        let curves = fit(&schema, &sites).curves;
        assert_eq!(curves.len(), 3);
        for (curve, x) in curves.iter().zip([None, Some(0), Some(1)]) {
            let count = |is: &dyn Fn(f64, bool) -> bool| {
                subjects.iter().filter(|one| x.is_none_or(|x| x == one.0) && is(one.1, one.2)).count() as f64
            };
            for point in &curve.points {
                let times = (1..=(point.time * 8.0) as u32).map(|eighths| f64::from(eighths) / 8.0);
                let exact: f64 = times
                    .map(|now| {
                        1.0 - count(&|time, event| event && time == now) / count(&|time, _| time >= now)
                    })
                    .product();
                assert!(
                    (point.survival - exact).abs() < if sites.len() == 1 { 1e-9 } else { 0.005 },
                    "seed {seed}: {point:?}, {exact}"
                );
                assert!(point.events >= 10 && count(&|time, event| event && time > point.time) >= 10.0);
                assert!(point.interval[0] < exact && exact < point.interval[1]);
            }
        }
    }
}

#[test]
fn concordant_pairs_are_those_of_the_definition() {
    for mut random in (0..20).map(StdRng::seed_from_u64) {
        let mut subject = |_| Subject {
            time: random.random_range(0..6_u8).into(),
            has_event: random.random(),
            risk: random.random_range(0..5).into(),
        };
        let (subjects, mut exact) = (Vec::from_iter((0..40).map(&mut subject)), [0.0; 2]);
        for (one, other) in subjects.iter().flat_map(|one| subjects.iter().map(move |other| (one, other))) {
            if one.has_event && (other.time > one.time || other.time == one.time && !other.has_event) {
                exact = [
                    exact[0] + f64::from(one.risk > other.risk) + f64::from(one.risk == other.risk) / 2.0,
                    exact[1] + 1.0,
                ];
            }
        }
        assert_eq!(concordant_pairs(&subjects), exact);
    }
}

/// A record's score residual is the derivative of the score by that record's weight.
#[test]
fn the_robust_variance_of_a_cox_model_has_the_records_influence() {
    let schema = schema(&[("patient", Kind::Group), ("x", UNIT), TIME], Some("0 1"));
    let mut random = StdRng::seed_from_u64(1);
    let mut draw = |row: usize| {
        (row / 3, random.random_range(0..8), f64::from(random.random::<f32>()), random.random_bool(0.7))
    };
    let subjects = Vec::from_iter((0..45).map(&mut draw));
    // Efron's score with weights (Therneau and Grambsch 2000, section 3.1), at a coefficient of 0.5.
    let score = |heavier: usize, by: f64| {
        let weight = |record: usize| if record == heavier { 1.0 + by } else { 1.0 };
        let at_time = |now: i32| {
            let events = Vec::from_iter(subjects.iter().filter(|one| one.1 == now && one.3));
            let mean = |gone: f64| {
                let at_risk = subjects.iter().filter(|one| one.1 >= now);
                let shares = at_risk.map(|one| {
                    (
                        weight(one.0)
                            * (0.5 * one.2).exp()
                            * if one.1 == now && one.3 { 1.0 - gone } else { 1.0 },
                        one.2,
                    )
                });
                shares.clone().map(|(share, x)| share * x).sum::<f64>()
                    / shares.map(|(share, _)| share).sum::<f64>()
            };
            let mean = (0..events.len()).map(|gone| mean(gone as f64 / events.len() as f64)).sum::<f64>()
                / events.len() as f64;
            events.iter().map(|one| weight(one.0) * (one.2 - mean)).sum::<f64>()
        };
        (0..8).map(at_time).sum::<f64>()
    };
    let exact: f64 =
        (0..15).map(|record| ((score(record, 1e-5) - score(record, -1e-5)) / 2e-5).powi(2)).sum();
    let rows = Vec::from_iter(
        subjects
            .iter()
            .map(|(patient, time, x, event)| format!("p{patient},{x},{time},{}", u8::from(*event))),
    );
    let (design, table) = (Design::new(&schema, 1, false), table(&schema, &rows));
    let Likelihood { score: found, products, .. } =
        cox::likelihood(&design, &table, &Selection::complete(&design, &table).rows, &[0.5], true);
    assert!((found[0] - score(0, 0.0)).abs() < 1e-9 && (products.unwrap()[0] / exact - 1.0).abs() < 1e-7);
}
