//! A fit in words, for a terminal, a model card and a page.

use driftless_output::significant;
use driftless_protocol::agreed::manifest::{Schema, Target};

use crate::design::Family;
use crate::fit::{Fit, Problem, Term};

impl Problem {
    fn text(self) -> &'static str {
        match self {
            Problem::Constant => "constant",
            Problem::Collinear => "collinear",
            Problem::Separation => "separation",
        }
    }

    fn advice(self) -> &'static str {
        match self {
            Problem::Constant => {
                "A constant term does not vary in the rows that were used, so it is left out of the model."
            }
            Problem::Collinear => {
                "Collinear terms determine each other. Leave one of their columns out, or choose a --reference that has rows."
            }
            Problem::Separation => {
                "With separation, some rows are predicted perfectly, as those of a category without events are, so a coefficient has no \
                 finite estimate. Join such a category with another, or choose another --reference."
            }
        }
    }
}

impl Term {
    /// What it stands for. The class is named only in a multinomial `family`.
    #[must_use]
    pub fn name(&self, family: Family) -> String {
        let class = self
            .class
            .as_ref()
            .filter(|_| family == Family::Multinomial)
            .map_or(String::new(), |class| format!("{class}: "));
        match (&self.column, self.category.as_ref().zip(self.reference.as_ref())) {
            (None, _) => format!("{class}intercept"),
            (Some(column), None) => format!("{class}{column}, per unit"),
            (Some(column), Some((category, reference))) => {
                format!("{class}{column}: {category} against {reference}")
            }
        }
    }
}

impl Fit {
    /// What the model is.
    #[must_use]
    pub fn title(&self, schema: &Schema) -> String {
        let classes = if let Target::Classes(names) = &schema.label.holds { &names[..] } else { &[] };
        let (label, time) = (&schema.label.name, schema.time_column().map_or("", |(time, _)| &time.name));
        match self.family {
            Family::Linear => format!("Linear regression of {label}"),
            Family::Logistic => {
                format!("Logistic regression of {label} = {} against {}", classes[1], classes[0])
            }
            Family::Multinomial => {
                format!("Multinomial regression of {label}, each class against {}", classes[0])
            }
            Family::Cox => {
                format!("Cox regression of {time} until {label} = {}, stratified by site", classes[1])
            }
        }
    }

    /// What the exponential of a coefficient is called, if it has a meaning.
    #[must_use]
    pub fn ratio(&self) -> Option<&'static str> {
        match self.family {
            Family::Linear => None,
            Family::Logistic | Family::Multinomial => Some("Odds ratio"),
            Family::Cox => Some("Hazard ratio"),
        }
    }

    /// The table of the terms, with its head first.
    #[must_use]
    pub fn table(&self) -> Vec<Vec<String>> {
        let head = [
            Some("Term"),
            Some("Coefficient"),
            Some("Standard error"),
            self.ratio(),
            Some("95% interval"),
            Some("p"),
        ];
        let head: Vec<String> = head.into_iter().flatten().map(String::from).collect();
        let row = |term: &Term| {
            let mut row = vec![term.name(self.family)];
            row.extend(term.problem.map(|problem| format!("none: {}", problem.text())));
            if let Some(estimate) = term.estimate {
                let shown =
                    |value: f64| significant(if self.ratio().is_some() { value.exp() } else { value }, 4);
                row.extend(
                    [estimate.coefficient, estimate.standard_error].map(|value| significant(value, 5)),
                );
                row.extend(self.ratio().map(|_| shown(estimate.coefficient)));
                row.push(estimate.interval.map(shown).join(" to "));
                row.push(if estimate.p_value < 1e-4 {
                    "<0.0001".into()
                } else {
                    significant(estimate.p_value, 2)
                });
            }
            row.resize(head.len(), String::new());
            row
        };
        std::iter::once(head.clone()).chain(self.terms.iter().map(row)).collect()
    }

    /// What a reader of the table must know.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let sites = match self.calibration.len() {
            1 => "one site".into(),
            sites => format!("{sites} sites"),
        };
        let mut notes = vec![format!(
            "This is the maximum-likelihood fit to {} rows of {sites}, without a penalty.",
            self.rows
        )];
        notes.extend(
            self.groups.map(|groups| format!("The standard errors are cluster-robust, for {groups} groups.")),
        );
        for (columns, kind) in
            [(&self.missing, "a missing value"), (&self.rare, "a value that fewer than ten records have")]
        {
            notes.extend(
                (!columns.is_empty())
                    .then(|| format!("Rows with {kind} were left out, in: {}.", columns.join(", "))),
            );
        }
        notes.extend(self.concordance.map(|concordance| {
            format!("The concordance within sites is {concordance:.3}. Ties have Efron's correction.")
        }));
        let problems = [Problem::Constant, Problem::Collinear, Problem::Separation].into_iter();
        let found = problems.filter(|problem| self.terms.iter().any(|term| term.problem == Some(*problem)));
        notes.extend(found.map(|problem| problem.advice().into()));
        notes
    }
}
