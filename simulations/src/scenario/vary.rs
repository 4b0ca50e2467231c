//! Changes single fields in a scenario's text, for sweeps and command-line options.

use driftless_protocol::agreed::manifest::text;

use super::{Scenario, ScenarioError, wrong};

impl Scenario {
    /// A text with another value for the field at a path such as `peers.0.step`.
    ///
    /// # Errors
    /// The text is not TOML, or the path does not exist.
    pub fn vary(text: &str, path: &str, value: &str) -> Result<String, ScenarioError> {
        // Numbers, booleans, lists and tables are TOML, and everything else is a string.
        let parsed = toml::from_str::<toml::Table>(&format!("value = {value}"));
        let value = parsed.ok().and_then(|mut table| table.remove("value")).unwrap_or_else(|| value.into());
        let path = if path == "session.method" && value.is_str() { "method" } else { path };
        let mut table = Scenario::table(text)?;
        if path == "method" || path.starts_with("session.method.") {
            move_method_name(&mut table);
        }
        let mut root = toml::Value::Table(table);
        let mut place = &mut root;
        for name in path.split('.') {
            let next = match place {
                toml::Value::Table(table) => {
                    Some(table.entry(name).or_insert_with(|| toml::Value::Table(toml::Table::new())))
                }
                toml::Value::Array(array) => name.parse().ok().and_then(|at: usize| array.get_mut(at)),
                _ => None,
            };
            place = next.ok_or_else(|| wrong(path, "there is no such field"))?;
        }
        *place = value;
        toml::to_string(&root).map_err(|error| ScenarioError::Toml(error.to_string()))
    }

    /// A scenario's text as TOML, with no field checked.
    pub(crate) fn table(text: &str) -> Result<toml::Table, ScenarioError> {
        toml::from_str(text).map_err(|error| ScenarioError::Toml(text::explain(text, &error)))
    }
}

/// Moves a method's name from `[session]` to the top level, where hyperparameters in `[session]` can accompany it.
fn move_method_name(scenario: &mut toml::Table) {
    if let Some(toml::Value::Table(session)) = scenario.get_mut("session")
        && session.get("method").is_some_and(toml::Value::is_str)
        && let Some(name) = session.remove("method")
    {
        scenario.insert("method".into(), name);
    }
}
