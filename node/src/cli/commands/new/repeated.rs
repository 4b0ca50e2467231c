//! Table flags that only repeat what a manifest file or a parent session already says.

use driftless_protocol::agreed::manifest::{Data, Kind, Schema, Target, Weight};
use driftless_tables::name_key;

use super::TableFlags;
use crate::creation::source::Source;
use crate::creation::source::schema::read_toml;

impl TableFlags {
    /// Whether the given value of `flag` is the one that `source` has. `None` if the source has no such setting.
    pub(super) fn agrees_with(&self, flag: &str, source: &Source) -> Option<bool> {
        match source {
            Source::Manifest(file) => self.agrees_with_data(flag, &file.data()?, file.has_class_shares()),
            Source::Parent(parent) => {
                self.agrees_with_data(flag, &parent.manifest.data, parent.manifest.class_shares.is_some())
            }
            _ => None,
        }
    }

    fn agrees_with_data(&self, flag: &str, data: &Data, has_class_shares: bool) -> Option<bool> {
        let schema = data.schema()?;
        let classes = match &schema.label.holds {
            Target::Classes(classes) => classes.as_slice(),
            Target::Value(_) => &[],
        };
        let all_are = |names: &[String], is_wanted: fn(&Kind) -> bool| {
            names.iter().all(|name| is_wanted(kind_of(schema, name)))
        };
        Some(match flag {
            "--label" => is_same_name(self.label.as_ref()?, &schema.label.name),
            "--classes" => self.classes.iter().all(|class| classes.contains(class)),
            "--one-vs-rest" => classes.len() == 2 && classes.contains(self.one_vs_rest.as_ref()?),
            "--schema" => read_toml::<Schema>(self.schema.as_ref()?)
                .is_ok_and(|given| given.label == schema.label && given.columns == schema.columns),
            "--missing" => schema.gaps == self.gaps?.into(),
            "--balance" => schema.balanced || has_class_shares,
            "--ignore" => all_are(&self.ignore, |kind| *kind == Kind::Ignored),
            "--categorical" => all_are(&self.categorical, |kind| matches!(kind, Kind::Category(_))),
            "--numeric" => all_are(&self.numeric, |kind| matches!(kind, Kind::Number(_) | Kind::Binned(_))),
            "--group" => all_are(self.group.as_slice(), |kind| *kind == Kind::Group),
            "--sheet" => is_same_name(self.sheet.as_ref()?, data.sheet()?),
            "--equal-weights" => data.houses()?.weight == Weight::Equal,
            "--min-sites" => data.houses()?.start_with == self.start_with?,
            _ => return None,
        })
    }
}

/// A schema leaves out most of the columns that it ignores.
fn kind_of<'a>(schema: &'a Schema, name: &str) -> &'a Kind {
    let column = schema.columns.iter().find(|column| is_same_name(&column.name, name));
    column.map_or(&Kind::Ignored, |column| &column.holds)
}

fn is_same_name(first: &str, second: &str) -> bool {
    name_key(first) == name_key(second)
}
