//! The errors of `failures/errors.ndjson`, which have the forms that real services return.

use serde_json::Value;

/// Each alphabet of random IDs, with what two occurrences of an error repeat to fill one.
const IDS: [(&str, [&str; 2]); 4] = [
    ("base62", ["k3Zq", "7pWx"]),
    ("base64", ["Zm9/", "Qx4+"]),
    ("hex", ["4bf9", "a07c"]),
    ("upper", ["K3ZQ", "7PWX"]),
];

/// Each other placeholder, with its values in two occurrences of an error.
const VALUES: [(&str, [&str; 2]); 6] = [
    ("<number>", ["48213", "90577"]),
    ("<word>", ["ann", "carla"]),
    ("<email>", ["ann@bob.example", "carla@dmitri.example"]),
    ("<uuid>", ["0b9e6c1a-52f3-4c7d-9a41-7e2f8d3c5b60", "7d41f0c2-9b3e-4a58-b6d0-13c5e97a2f84"]),
    ("<address>", ["192.0.2.7", "192.0.2.41"]),
    ("<time>", ["2027-01-04T10:15:07.123Z", "2027-01-04T11:42:51.908Z"]),
];

/// Returns the errors as objects with `class` and `message`. Each has its own cause.
pub fn real_errors() -> Vec<Value> {
    occurrence(0)
}

/// Returns the errors of [`real_errors`] with other IDs, numbers and addresses, so they have the same causes.
pub fn recurring_errors() -> Vec<Value> {
    occurrence(1)
}

fn occurrence(number: usize) -> Vec<Value> {
    let mut text = include_str!("../failures/errors.ndjson").to_owned();
    for (alphabet, values) in IDS {
        for length in 1..100 {
            text = text.replace(&format!("<{alphabet}:{length}>"), &values[number].repeat(length)[..length]);
        }
    }
    for (placeholder, values) in VALUES {
        text = text.replace(placeholder, values[number]);
    }
    text.lines().map(|line| serde_json::from_str(line).expect("a line of errors.ndjson")).collect()
}
