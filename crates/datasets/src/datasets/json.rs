//! A JSON value whose objects keep their keys in the file's order, which chat templates reproduce.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Serialize, Serializer};
use serde_json::Number;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Json {
    Null,
    Bool(bool),
    Number(Number),
    Text(String),
    List(Vec<Json>),
    Object(Vec<(String, Json)>),
    /// A table's value that JSON cannot express, such as an image. It is an error only if it is used.
    Opaque,
}

impl Json {
    pub(super) fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Json)>) -> Json {
        Json::Object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }

    /// A nested object from a table. A column's objects all have the same fields, with nulls for the absent ones, so
    /// those are dropped. Only the content of a message can really be null.
    pub(super) fn without_nulls(mut fields: Vec<(String, Json)>) -> Json {
        let is_message = fields.iter().any(|(name, _)| name == "role");
        fields.retain(|(name, value)| *value != Json::Null || (is_message && name == "content"));
        Json::Object(fields)
    }

    pub(super) fn float(number: f64) -> Json {
        Number::from_f64(number).map_or(Json::Null, Json::Number)
    }

    pub(super) fn fields(&self) -> &[(String, Json)] {
        if let Json::Object(fields) = self { fields } else { &[] }
    }

    /// The value of a field, even if it is null.
    pub(super) fn get(&self, name: &str) -> Option<&Json> {
        self.fields().iter().rev().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// A copy whose fields are spelled as in `names` where they differ only in case, or `None` if nothing would change.
    pub(super) fn with_names<'a>(&self, names: impl Iterator<Item = &'a str> + Clone) -> Option<Json> {
        let mut renamed: Option<Vec<(String, Json)>> = None;
        for (at, (own, _)) in self.fields().iter().enumerate() {
            let Some(name) = names.clone().find(|name| name.eq_ignore_ascii_case(own)) else { continue };
            if renamed.as_deref().unwrap_or(self.fields()).iter().all(|(taken, _)| taken != name) {
                renamed.get_or_insert_with(|| self.fields().to_vec())[at].0 = name.into();
            }
        }
        renamed.map(Json::Object)
    }

    /// Whether it has fields, but nothing except white space in them.
    pub(super) fn is_blank_row(&self) -> bool {
        let is_blank =
            |value: &Json| value.is_empty() || matches!(value, Json::Text(text) if text.trim().is_empty());
        !self.fields().is_empty() && self.fields().iter().all(|(_, value)| is_blank(value))
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Json::Null) || matches!(self, Json::Text(text) if text.is_empty())
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Json::Null => serializer.serialize_unit(),
            Json::Opaque => {
                Err(serde::ser::Error::custom("it has a value that is neither text nor a number"))
            }
            Json::Bool(truth) => truth.serialize(serializer),
            Json::Number(number) => number.serialize(serializer),
            Json::Text(text) => text.serialize(serializer),
            Json::List(items) => items.serialize(serializer),
            Json::Object(fields) => serializer.collect_map(fields.iter().map(|(name, value)| (name, value))),
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Json, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E: Error>(self, truth: bool) -> Result<Json, E> {
        Ok(Json::Bool(truth))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Json, E> {
        Ok(Json::Number(number.into()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Json, E> {
        Ok(Json::Number(number.into()))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Json, E> {
        Ok(Json::float(number))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Json, E> {
        Ok(Json::Text(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Json, A::Error> {
        std::iter::from_fn(|| list.next_element().transpose()).collect::<Result<_, _>>().map(Json::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Json, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(Json::Object)
    }
}
