//! What a column's name, or the look of its values, says about it.

const PEOPLE: [&str; 11] = [
    "patient",
    "subject",
    "participant",
    "person",
    "customer",
    "client",
    "user",
    "member",
    "passenger",
    "donor",
    "student",
];
const PERSONAL: [&str; 15] = [
    "surname",
    "firstname",
    "lastname",
    "fullname",
    "email",
    "mail",
    "phone",
    "telephone",
    "address",
    "ssn",
    "mrn",
    "uuid",
    "guid",
    "passport",
    "iban",
];
const PLACES: [&str; 8] =
    ["clinic", "hospital", "site", "ward", "centre", "center", "department", "facility"];
const IDENTIFIERS: [&str; 4] = ["id", "identifier", "nr", "name"];
const CODES: [&str; 9] = ["code", "zip", "zipcode", "postcode", "postal", "plz", "icd", "cpt", "snomed"];

/// A name's words in lower case, split at punctuation, digits and capitals: `PatientID_2` has `patient` and `id`.
pub(super) fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    for one in name.chars() {
        if one.is_uppercase() && spaced.ends_with(char::is_lowercase) {
            spaced.push(' ');
        }
        spaced.push(if one.is_alphabetic() { one } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_lowercase).collect()
}

/// Whether the name is one of these words, alone or as in `patient_id`.
fn identifies<'a>(name: &str, mut kinds: impl Iterator<Item = &'a &'a str>) -> bool {
    let joined = words(name).concat();
    let is_key =
        |rest: &str| ["", "no", "number", "code", "key"].contains(&rest) || IDENTIFIERS.contains(&rest);
    kinds.any(|word| joined.strip_prefix(word).is_some_and(is_key))
}

/// Whether the name says that no two people share a value, as they may share a surname or an address.
pub(super) fn is_subject(name: &str) -> bool {
    identifies(name, PEOPLE.iter().chain(&["mrn", "ssn", "passport", "record"]))
        && words(name) != ["record"]
        && !words(name).concat().ends_with("name")
}

/// Whether the name says that each value stands for one person.
pub(super) fn is_personal(name: &str) -> bool {
    let words = words(name);
    identifies(name, PEOPLE.iter().chain(&PERSONAL))
        || words.concat() == "name"
        || words.last().is_some_and(|last| PERSONAL.contains(&last.as_str()))
}

/// Whether the name says that the values identify something, be it a person, a visit or a drug.
pub(super) fn is_identifier(name: &str) -> bool {
    // The others are what a row index without a name is called.
    let is_index = matches!(name, "index" | "column 1" | "Unnamed: 0");
    is_index || words(name).last().is_some_and(|last| IDENTIFIERS.contains(&last.as_str()))
}

/// Whether the name says that each value is a place where many people are treated.
pub(super) fn is_place(name: &str) -> bool {
    identifies(name, PLACES.iter())
}

/// Whether the name says that the values are codes, whose order means nothing.
pub(super) fn is_code(name: &str) -> bool {
    let words = words(name);
    // The columns of codes in the OMOP data model end this way.
    words.last().is_some_and(|last| CODES.contains(&last.as_str())) || words.concat().ends_with("conceptid")
}

/// The unit of a value such as `91.7 kg`.
pub(super) fn unit(value: &str) -> Option<&str> {
    let (number, unit) = value.split_at(value.find(|one: char| one.is_alphabetic() || one == '°')?);
    crate::number::looks_like_one(number.trim_end()).then_some(unit)
}

/// Whether a value looks like a person's name or email address.
pub(super) fn looks_personal(value: &str) -> bool {
    let is_capitalized =
        |word: &str| word.starts_with(char::is_uppercase) && !word.contains(|one: char| one.is_ascii_digit());
    let words: Vec<&str> = value.split_whitespace().collect();
    ((2..=4).contains(&words.len()) && words.into_iter().all(is_capitalized)) || value.contains('@')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_classified_by_their_words() {
        for name in [
            "patient",
            "PatientID",
            "patientid",
            "Patient No.",
            "last_name",
            "Name",
            "home phone",
            "subject#",
            "E-Mail",
        ] {
            assert!(is_personal(name), "{name}");
        }
        for name in
            ["patient_age", "inpatient", "number_inpatient", "drug name", "lipid", "uric acid", "smartphone"]
        {
            assert!(!is_personal(name), "{name}");
        }
        assert!(is_identifier("encounter_id") && is_identifier("drug name") && !is_identifier("uric_acid"));
        assert!(is_code("ICD-9") && is_code("ZipCode") && !is_code("code_blue_calls"));
    }
}
