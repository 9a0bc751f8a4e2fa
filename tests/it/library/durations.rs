//! The forms of a duration, which the Python and TypeScript packages test too.

use serde_json::Value;
use vtq::input::duration::duration;

const CASES: &str = include_str!("../../durations/cases.json");

#[test]
fn every_documented_form_has_its_length() {
    let cases: Value = serde_json::from_str(CASES).unwrap();

    for (text, seconds) in cases["valid"].as_object().unwrap() {
        let parsed = duration(text).unwrap_or_else(|why| panic!("{text}: {why}"));
        assert!((parsed.as_secs_f64() - seconds.as_f64().unwrap()).abs() < 1e-7, "{text}: {parsed:?}");
    }
}

#[test]
fn invalid_and_ambiguous_forms_are_rejected() {
    let cases: Value = serde_json::from_str(CASES).unwrap();

    for text in ["invalid", "ambiguous"].into_iter().flat_map(|key| cases[key].as_array().unwrap()) {
        assert!(duration(text.as_str().unwrap()).is_err(), "{text}");
    }
}
