//! Merges summaries that are written by hand.

use super::*;

fn site(name: &str, rows: u64, columns: &[(&str, Kind)]) -> Site {
    let columns = columns.iter().map(|(name, holds)| Column { name: (*name).into(), holds: holds.clone() });
    let label = Label { name: "y".into(), holds: Target::Classes(vec!["ill".into(), "well".into()]) };
    let schema = Schema { label, gaps: Gaps::Filled, columns: columns.collect(), balanced: false };
    (
        name.into(),
        Summary {
            rows,
            noise: false,
            left_out: BTreeMap::new(),
            quantiles: BTreeMap::new(),
            schema,
            cohort: Vec::new(),
        },
    )
}

fn number(middle: f32, spread: f32) -> Kind {
    Kind::Number(Scale { middle, spread })
}

fn words(words: &[&str]) -> Kind {
    Kind::Category(words.iter().map(|word| (*word).into()).collect())
}

fn merged(sites: &[(String, Summary)]) -> Result<(Schema, Vec<String>), String> {
    merge(sites, true)
}

#[test]
fn scales_are_pooled_categories_are_joined_and_differences_are_named() {
    let a = [
        ("age", number(40.0, 30.0)),
        ("ward", words(&["north"])),
        ("zip", number(1.0, 1.0)),
        ("bmi", number(25.0, 4.0)),
    ];
    let b = [("Age", number(120.0, 30.0)), ("ward", words(&["North", "south"])), ("zip", words(&["a", "b"]))];
    let (schema, lines) = merged(&[site("a", 100, &a), site("b", 100, &b)]).unwrap();
    // The variance is that within the sites plus that between them: 30^2 + 40^2.
    let columns: Vec<_> =
        schema.columns.iter().map(|column| (column.name.as_str(), column.holds.clone())).collect();
    assert_eq!(columns, [("age", number(80.0, 50.0)), ("ward", words(&["north", "south"]))]);
    assert_eq!(schema.outputs(), 2);
    for expected in
        ["ward: only b lists south", "zip is left out, because its type", "bmi is left out, because b has no"]
    {
        assert!(lines.iter().any(|line| line.starts_with(expected)), "{expected}: {lines:?}");
    }
}

#[test]
fn another_unit_a_dominant_site_and_a_missing_group_column_are_reported() {
    let weight =
        |name, rows, factor: f32| site(name, rows, &[("weight", number(75.0 * factor, 15.0 * factor))]);
    let (_, lines) =
        merged(&[weight("a", 1000, 1.0), weight("b", 10_000, 2.2), weight("c", 50, 1.0)]).unwrap();
    assert!(lines.contains(&"weight is 75 ± 15 in a, and 165 ± 33 in b; check its unit".into()), "{lines:?}");
    assert!(lines.iter().any(|line| line.starts_with("b has 99.5% of the rows outside of a")), "{lines:?}");
    let grouped = site("b", 10, &[("weight", number(1.0, 1.0)), ("patient", Kind::Group)]);
    assert!(
        merged(&[weight("a", 10, 1.0), grouped]).unwrap_err().contains("not in a; summarize with --group")
    );
}

/// The merged classes of sites that list these.
fn classes(lists: &[&str]) -> Result<String, String> {
    let with = |list: &&str| {
        let mut site = site(list, 100, &[("age", number(40.0, 30.0))]);
        site.1.schema.label.holds = Target::Classes(list.split(' ').map(String::from).collect());
        site
    };
    let Target::Classes(names) = merged(&lists.iter().map(with).collect::<Vec<_>>())?.0.label.holds else {
        panic!()
    };
    Ok(names.join(" "))
}

#[test]
fn a_small_site_adds_no_class() {
    assert_eq!(classes(&["alive dead", "alive (other)", "(other)"]).unwrap(), "alive dead");
    assert_eq!(classes(&["a b c", "a (other)"]).unwrap(), "a b c");
    assert_eq!(classes(&["alive (other)", "alive"]).unwrap(), "alive (other)");
    assert_eq!(classes(&["alive dead", "alive dead (other)"]).unwrap(), "alive dead (other)");
}

#[test]
fn a_label_that_is_coded_in_two_ways_is_refused_with_the_remedy() {
    for lists in [
        ["no yes", "0 1"],
        ["0 1", "1 2"],
        ["alive dead", "alive deceased"],
        ["no yes", "0"],
        ["a b c", "1 2 3"],
    ] {
        assert!(classes(&lists).unwrap_err().contains("--map y:OWN=VALUE"), "{lists:?}");
    }
    assert_eq!(classes(&["0 1 2 3", "0 1", "2 3"]).unwrap(), "0 1 2 3");
    assert_eq!(classes(&["no yes", "No YES"]).unwrap(), "no yes");
}

#[test]
fn a_wild_noisy_scale_is_not_pooled_and_a_column_that_no_site_describes_is_named() {
    let mut sites = [("a", 0.6), ("b", 0.6), ("c", 4e9)]
        .map(|(name, spread)| site(name, 2000, &[("lactate", number(2.0, spread))]));
    for (_, summary) in &mut sites {
        summary.noise = true;
        summary.left_out.insert("diagnosis".into(), "why".into());
    }
    let (schema, lines) = merged(&sites).unwrap();
    assert_eq!(schema.columns[0].holds, number(2.0, 0.6));
    assert!(lines[0].starts_with("lactate in c is far from"), "{lines:?}");
    assert_eq!(lines[1], "diagnosis is left out, because no site describes it: why");
}
