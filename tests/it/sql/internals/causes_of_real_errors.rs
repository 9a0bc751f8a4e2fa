//! Properties of the rule for causes, with random errors in the forms that real services return.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::sql::session::Session;

const ERRORS: &str = include_str!("../../../failures/errors.ndjson");
const SEED: u64 = 7;
const BASE_62: &str = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
const WORDS: &[&str] = &[
    "account",
    "amount",
    "card",
    "declined",
    "expired",
    "für",
    "invalid",
    "is",
    "missing",
    "not",
    "quota",
    "required",
    "unauthenticated",
];
const NAMES: &[&str] = &[
    "DeleteDBClusterSnapshot",
    "ECONNREFUSED",
    "ExportCsvJob",
    "csvToPdfWorker",
    "SendSmsById",
    "SyncDbFromFtp",
    "FK_OrderItems_CustomerId",
    "InvalidAccessKeyId",
    "PostgreSQLAdapter",
    "SubscriptionRenewalService",
    "UnknownKeyType",
    "XMLHttpRequest",
    "getUserByIdOrName",
    "ix_OrderItemsCustomer",
    "orderIdIsMissing",
    "parseJSONResponse",
    "userIdIsMissing",
    "JSONWebKeySet",
    "getSSHKeyById",
    "verifyJWTToken",
    "/api/CustomerAccounts/ListPaymentMethods/byOrganizationName",
];

fn random() -> StdRng {
    eprintln!("seed {SEED}");
    StdRng::seed_from_u64(SEED)
}

fn pick(random: &mut StdRng, among: &[&'static str]) -> &'static str {
    among.choose(random).unwrap()
}

fn characters(random: &mut StdRng, alphabet: &str, length: usize) -> String {
    let alphabet: Vec<char> = alphabet.chars().collect();
    (0..length).map(|_| alphabet.choose(random).unwrap()).collect()
}

/// Returns a value for a placeholder of `errors.ndjson`, or `None` for other text in angle brackets.
fn value(random: &mut StdRng, placeholder: &str) -> Option<String> {
    let (kind, length) = placeholder.split_once(':').unwrap_or((placeholder, "0"));
    let length = length.parse().ok()?;
    Some(match kind {
        "base62" => characters(random, BASE_62, length),
        "base64" => characters(random, &format!("{BASE_62}+/"), length),
        "base64url" => characters(random, &format!("{BASE_62}-_"), length),
        "upper" => characters(random, &BASE_62[26..], length),
        "hex" => characters(random, "0123456789abcdef", length),
        "number" => (random.random::<u32>() >> random.random_range(0..28)).to_string(),
        "word" => pick(random, &["ann", "bob", "carla", "dmitri"]).to_owned(),
        "email" => fill(random, "<word>@<word>.example"),
        "uuid" => fill(random, "<hex:8>-<hex:4>-<hex:4>-<hex:4>-<hex:12>"),
        "address" => format!("192.0.2.{}", random.random::<u8>()),
        "time" => format!("2027-01-04T20:{:02}:07.{}Z", random.random_range(0..60), random.random::<u8>()),
        _ => return None,
    })
}

fn fill(random: &mut StdRng, template: &str) -> String {
    let mut parts = template.split('<');
    let mut text = parts.next().unwrap().to_owned();
    for part in parts {
        match part.split_once('>').and_then(|(name, rest)| Some((value(random, name)?, rest))) {
            Some((value, rest)) => text.extend([value.as_str(), rest]),
            None => text.extend(["<", part]),
        }
    }
    text
}

/// Dead-letters a message with each error, and returns their causes.
async fn causes(s: &Session, errors: &[String]) -> Vec<String> {
    let (number, errors) = (errors.len(), json!(errors));
    s.run(&format!(
        "TRUNCATE vtq.q_dlq;
        SELECT vtq.send_batch('q', ARRAY(SELECT jsonb_build_object('message', e) FROM jsonb_array_elements($json${errors}$json$) AS e));
        SELECT vtq._fail_many('q', jsonb_agg(jsonb_build_object(
            'msg_id', r.msg_id, 'read_ct', r.read_ct, 'verb', 'dead_letter', 'reason', 'permanent_failure', 'error', r.message
        )), false, NULL)
        FROM vtq.read('q', qty => {number}) AS r"
    ))
    .await;
    let causes =
        s.values("SELECT headers #>> '{vtq_dead_letter,cause}' FROM vtq.q_dlq ORDER BY msg_id").await;
    assert_eq!(causes.len(), number);
    causes
}

/// Asserts that no two templates share a cause, and that all but a twentieth of each one's errors have the same cause.
/// The others have a random ID that looks like a name.
async fn assert_one_cause_each(random: &mut StdRng, templates: &[String], sample_ct: usize) {
    let s = Session::with_queue("{}").await;
    let mut owners = BTreeMap::new();
    for template in templates {
        let samples: Vec<String> = (0..sample_ct).map(|_| fill(random, template)).collect();
        let found = causes(&s, &samples).await;
        let largest = found.iter().map(|cause| found.iter().filter(|other| *other == cause).count()).max();
        assert!(largest >= Some(sample_ct - sample_ct / 20), "{template}\nhas the causes {found:?}");
        for cause in BTreeSet::from_iter(found) {
            assert_eq!(owners.insert(cause, template), None, "it shares a cause with\n{template}");
        }
    }
}

#[tokio::test]
async fn each_real_error_is_one_cause() {
    let message = |line| serde_json::from_str::<Value>(line).unwrap()["message"].as_str().unwrap().to_owned();
    let templates: Vec<String> = ERRORS.lines().map(message).collect();
    let prefixed: Vec<String> = templates.iter().map(|template| format!("status 500: {template}")).collect();

    assert_one_cause_each(&mut random(), &templates, 60).await;
    assert_one_cause_each(&mut random(), &prefixed, 20).await;
}

#[tokio::test]
async fn structured_errors_are_told_apart_by_any_word_name_or_code_and_not_by_their_values() {
    let random = &mut random();
    let values =
        ["<number>", "<uuid>", "<email>", "<time>", "req_<base62:14>", "<base64url:21>", "<base64:76>"];
    let differences = [
        ["card declined", "card expired"],
        ["userIdIsMissing", "orderIdIsMissing"],
        ["upstream status 503", "upstream status 404"],
        ["errorCode: 131026", "errorCode: 131047"],
    ];
    let mut templates = Vec::new();
    for (form, difference) in (0..8).flat_map(|form| differences.map(|pair| (form, pair))) {
        let padding: Vec<_> = (0..random.random_range(0..400)).map(|_| pick(random, WORDS)).collect();
        let (padding, value) = (padding.join(" "), pick(random, &values));
        templates.extend(difference.map(|what| {
            let document = json!({"context": padding, "id": value, "message": what});
            match form {
                0 => document.to_string(),
                1 => format!("{document:#}"),
                2 => format!("{document:#}").replace('\n', "\r\n"),
                3 => format!("Error code: 400 - {}", document.to_string().replace('"', "'")),
                4 => format!("400 Bad Request\nPOST https://api.example/v1/charges\n{document:#}"),
                5 => format!("{:#}", json!([document])),
                6 => format!("<Error>\n<Context>{padding}</Context>\n<Key>{value}</Key>\n<Message>{what}</Message>\n</Error>"),
                _ => format!("Request failed:\n  {padding}\n  for {value}\n  because of {what}"),
            }
        }));
    }

    assert_one_cause_each(random, &templates, 20).await;
}

#[tokio::test]
async fn truncated_error_is_one_cause() {
    let s = Session::with_queue("{}").await;
    let random = &mut random();
    let template = format!("{:#}", json!({"errors": vec![json!({"row": "<number>", "code": 17}); 200]}));

    let errors: Vec<String> =
        (0..20).map(|_| fill(random, &template)[..4095].trim_end_matches('}').to_owned()).collect();
    let marked: Vec<String> = errors.iter().map(|error| format!("{}…", &error[..999])).collect();

    assert_eq!(BTreeSet::from_iter(causes(&s, &errors).await).len(), 1);
    assert_eq!(BTreeSet::from_iter(causes(&s, &marked).await).len(), 1);
}

#[tokio::test]
async fn plain_error_keeps_the_cause_that_release_0_6_0_gives_it() {
    let s = Session::with_queue("{}").await;
    s.run(include_str!("released_cause.sql")).await;
    let random = &mut random();
    let values = [
        "<number>",
        "<uuid>",
        "<email>",
        "<time>",
        "<address>:443",
        "req_7<base62:24>",
        "E11000",
        "404",
        "(x)",
    ];
    let keywords = ["status", "code:", "HTTP/1.1", "Error", "exit", "[Errno"];
    let errors: Vec<String> = (0..500)
        .map(|_| {
            let words: Vec<_> = (0..random.random_range(0..60))
                .map(|_| {
                    let among = *[WORDS, NAMES, &values, &keywords].choose(random).unwrap();
                    pick(random, among)
                })
                .collect();
            let details = pick(
                random,
                &["", ".\nDETAIL:  Key (name)=(<word>) exists.", ".\n  at <anonymous> (a.js:7)"],
            );
            fill(random, &(words.join(" ") + details))
        })
        .collect();

    causes(&s, &errors).await;

    let changed = "SELECT message ->> 'message' FROM vtq.q_dlq
        WHERE headers #>> '{vtq_dead_letter,cause}' <> pg_temp.released_cause('permanent_failure', NULL, NULL, message ->> 'message')";
    assert_eq!(s.values::<String>(changed).await, Vec::<String>::new());
}

#[tokio::test]
async fn any_text_has_a_cause() {
    let s = Session::with_queue("{}").await;
    let random = &mut random();
    let errors: Vec<String> = (0..200)
        .map(|_| {
            let length = 1 << random.random_range(0..15);
            characters(random, "aQzX07_-+/@.:=#&'\"\\{}[]<> \r\n\tß語😀", length)
        })
        .collect();

    assert!(causes(&s, &errors).await.iter().all(|cause| cause.len() == 8));
}
