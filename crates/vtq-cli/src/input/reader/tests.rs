use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::*;
use crate::input::values::tests::ShortReads;

/// Reads an input, and returns its message names, remarks and errors.
fn read(input: impl Into<Vec<u8>>, options: ReaderOptions) -> Vec<String> {
    let input = io::Cursor::new(input.into());
    let mut reader = match Reader::open(input, options, Source::new(None, "orders"), || ()) {
        Ok(reader) => reader,
        Err(Stop::Bad(why)) => return vec![why],
        Err(other) => panic!("{other:?}"),
    };
    let mut seen = Vec::new();
    while let Some(entry) = reader.next() {
        match entry {
            Entry::Message(item) => seen.push(format!("{}, then {}", item.name, item.next.options())),
            Entry::Remark(text) => seen.push(text.to_owned()),
            Entry::Stop(Stop::Bad(why)) => {
                seen.push(why);
                break;
            }
            other => panic!("{other:?}"),
        }
    }
    seen
}

fn last(input: &[u8]) -> String {
    read(input, ReaderOptions::default()).pop().unwrap_or_default()
}

#[test]
fn each_message_has_a_resume_position() {
    let from =
        |from_line, from_message| ReaderOptions { from_line, from_message, ..ReaderOptions::default() };

    assert_eq!(
        read("1\n\n2\n{\n}\n3", from(1, 1)),
        [
            "line 1, then --from-line 2",
            "line 3, then --from-line 4",
            "line 4, then --from-line 6",
            "line 6, then --from-line 7",
        ]
    );
    assert_eq!(
        read("1\n{}{}\n3", from(2, 2)),
        ["message 2 (line 2), then --from-line 3", "line 3, then --from-line 4"]
    );
    assert_eq!(read("1\n{}{}", from(2, 1))[0], "message 1 (line 2), then --from-line 2 --from-message 2");
    assert_eq!(
        read("[1,\n2,\n3]", from(1, 2))[1..],
        ["element 2 (line 2), then --from-message 3", "element 3 (line 3), then --from-message 4",]
    );
    assert_eq!(read("[1,\n2,\n3]", from(3, 1))[1..], ["element 3 (line 3), then --from-message 4"]);
}

#[test]
fn input_before_the_resume_position_is_not_parsed() {
    assert_eq!(
        read("oops\n2", ReaderOptions { from_line: 2, ..ReaderOptions::default() }),
        ["line 2, then --from-line 3"]
    );
    assert_eq!(
        read("oops\n2", ReaderOptions { from_message: 2, ..ReaderOptions::default() }),
        ["line 2, then --from-line 3"]
    );
    assert!(read("1\n", ReaderOptions { from_line: 5, ..ReaderOptions::default() }).is_empty());
}

#[test]
fn invalid_message_is_reported_with_its_position_and_error() {
    for (input, sentence) in [
        (&b"1\n{\"a\":}\n"[..], "line 2 is not JSON: expected value at column 6"),
        (b"1\n  {\"a\":}\n", "line 2 is not JSON: expected value at column 8"),
        (b"\n\n\"\\u0000\"", "line 3 contains a NUL character (\\u0000), which jsonb cannot store, at $"),
        (b"{\"a\":1", "line 1 is not JSON: EOF while parsing an object at column 6"),
        (b"1\n{\"a\":1\n{\"a\":2}\n", "line 2 is not JSON: EOF while parsing an object at column 6"),
        (
            b"{\n \"a\": 1\n \"b\": 2\n}\n",
            "line 1 is not JSON: EOF while parsing an object at line 2 column 7",
        ),
        (b"{\n \"a\": 1,\n \"b\" 2\n}\n", "line 1 is not JSON: expected `:` at line 3 column 6"),
        (b"[{}, {\"a\":}]", "element 2 (line 1) is not JSON: expected value at column 11"),
        (b"[1, 2,]", "line 1 is not JSON: an array element is missing at column 7"),
        (b"\xFF\xFE1\0\n\0\x22\0\0\xD8\x22\0", "line 2 is not UTF-16LE: incomplete character at column 2"),
        (b"\xFE\xFF\x001\0\n\0{\0}x", "line 2 is not UTF-16BE: incomplete character at column 3"),
        (
            b"1\0\n\0",
            "line 1 is not JSON but binary data, UTF-32, or UTF-16 without a byte order mark at its start",
        ),
        (b"\xFF\xFE\0\x001\0\0\0", "it is encoded in UTF-32: `iconv -f UTF-32 -t UTF-8 | vtq send orders`"),
        (
            b"7\n\x01\xFF\0",
            "line 2 is binary data, UTF-32, or UTF-16 without a byte order mark at its start: \
             byte 0xFF at column 2 is not a valid character",
        ),
        (b"{\"a\": 1,}", "line 1 is not JSON: trailing comma at column 9"),
        (b"{\"a\": NaN}", "line 1 is not JSON: JSON has no NaN at column 7"),
        (b"# orders\n1", "line 1 is not JSON but a comment, which JSON does not allow"),
        (b"BZh91AY&SY\x03", "it is compressed with bzip2: `bzip2 -dc | vtq send orders`"),
        (
            b"{\"a\": 1},\n{\"a\": 2}",
            "line 1 is not JSON but the inside of an array, with a comma after each message: \
            `sed 's/,[[:space:]]*$//' | vtq send orders`",
        ),
    ] {
        assert_eq!(last(input), sentence, "{}", input.escape_ascii());
    }
    assert_eq!(
        last(b"1\n{\"name\": \"Andr\xE9\"}\n"),
        "line 2 is not UTF-8: byte 0xE9 at column 15; if it was written on Windows: \
         `iconv -f WINDOWS-1252 -t UTF-8 | vtq send orders`"
    );
}

#[test]
fn an_array_that_may_be_one_message_is_not_guessed_at() {
    let with = |format| ReaderOptions { format, ..ReaderOptions::default() };

    assert_eq!(read("[\"order.paid\", {\"order\": 7}]", with(Format::Auto)), [MIXED]);
    assert_eq!(read("[\"order.paid\", {\"order\": 7}]", with(Format::Array)).len(), 2);
    assert_eq!(read("[1, 2]", with(Format::Lines)), ["line 1, then --from-line 2"]);
    assert_eq!(
        read("{}", with(Format::Array)),
        ["it does not begin with an array, which --format array requires"]
    );
    assert!(read("", with(Format::Array)).is_empty());
}

/// Encodes text in a random encoding.
fn saved(text: &str, rng: &mut StdRng) -> Vec<u8> {
    let marked = format!("\u{FEFF}{text}");
    let bytes: Vec<u8> = match rng.random_range(0..4) {
        0 => text.into(),
        1 => marked.into(),
        2 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        _ => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    };
    if rng.random_bool(0.5) {
        return bytes;
    }
    let (one, other) = bytes.split_at(rng.random_range(0..=bytes.len()));
    let member = |part: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(part).unwrap();
        encoder.finish().unwrap()
    };
    [member(one), member(other)].concat()
}

#[test]
fn messages_are_the_same_however_they_are_laid_out_saved_and_read() {
    let all =
        [json!({"a": [1, {"b": "}]\""}]}), json!({}), json!({"é😀": "x\ny"}), json!({"n": 1.5, "t": null})];
    for seed in 0..500 {
        let mut rng = StdRng::seed_from_u64(seed);
        let messages: Vec<_> =
            (0..rng.random_range(1..5)).map(|_| all[rng.random_range(0..all.len())].clone()).collect();
        let line_end = ["\n", "\r\n", "\r", "\n\n"][rng.random_range(0..4)];
        let short: Vec<String> = messages.iter().map(ToString::to_string).collect();
        let long: Vec<String> = messages.iter().map(|one| format!("{one:#}")).collect();
        let text = match rng.random_range(0..6) {
            0 => short.join(line_end),
            1 => short.concat(),
            2 => long.join("\n").replace('\n', line_end) + line_end,
            3 => format!("[{}]", short.join(",")),
            4 => format!("{:#}", Value::from(messages.clone())).replace('\n', line_end),
            _ => short.iter().map(|one| format!("\x1E{one}\n")).collect(),
        };

        let bytes = saved(&text, &mut rng);
        let Ok(Opened::Text { text: input, .. }) = decode::open(ShortReads { bytes, rng }) else {
            panic!("seed {seed}: {text} is not taken for text");
        };
        let mut values = Values::new(input, 1, 1000);
        let layout =
            if values.array(|| ()).unwrap() == Array::No { Layout::Values } else { Layout::Elements };
        assert!(values.set_layout(layout).unwrap());
        let mut read: Vec<Value> = Vec::new();
        while let Token::Value(piece) = values.next().unwrap() {
            read.push(
                serde_json::from_slice(piece.text)
                    .unwrap_or_else(|error| panic!("seed {seed}: {error} in {text}")),
            );
        }

        assert_eq!(read, messages, "seed {seed}: {text}");
    }
}
