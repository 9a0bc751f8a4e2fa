//! `vtq send` of files as people, Windows, spreadsheets and other programs save them.

mod samples;

use serde_json::Value;

use self::samples::{ORDERS, gzip, orders, taken, utf16};
use crate::stream::File;
use crate::support::Cli;

#[tokio::test]
async fn the_same_messages_arrive_however_their_file_was_saved() {
    let cli = Cli::with_queues(&["orders"]).await;
    let marked = format!("\u{FEFF}{ORDERS}");
    let indented: Vec<String> = orders().iter().map(|order| format!("{order:#}")).collect();
    let array = Value::from(orders());
    let (first, rest) = ORDERS.as_bytes().split_at(40);
    for (name, bytes) in [
        ("as it is", ORDERS.into()),
        ("CRLF", ORDERS.replace('\n', "\r\n").into()),
        ("CR", ORDERS.replace('\n', "\r").into()),
        ("no last line end", ORDERS.trim_end().into()),
        ("blank lines", ORDERS.replace('\n', "\n\n \t\n").into()),
        ("a mark", marked.clone().into()),
        (
            "joined files with marks",
            ORDERS.lines().map(|line| format!("\u{FEFF}{line}\r\n")).collect::<String>().into(),
        ),
        ("PowerShell", utf16(&marked.replace('\n', "\r\n"), u16::to_le_bytes)),
        ("UTF-16BE with a mark", utf16(&marked, u16::to_be_bytes)),
        ("gzip", gzip(ORDERS.as_bytes())),
        ("gzip of UTF-16", gzip(&utf16(&marked, u16::to_le_bytes))),
        ("gzip in two members", [gzip(first), gzip(rest)].concat()),
        ("indented, one after the other", indented.join("\n").into()),
        ("nothing in between", orders().iter().map(Value::to_string).collect::<String>().into()),
        (
            "a JSON text sequence",
            ORDERS.lines().map(|line| format!("\x1E{line}\n")).collect::<String>().into(),
        ),
        ("an array on one line", array.to_string().into()),
        ("an indented array", format!("{array:#}\n").into()),
        ("an array, a line each", format!("[\n{}\n]\n", ORDERS.trim_end().replace('\n', ",\n")).into()),
    ] {
        let bytes: Vec<u8> = bytes;
        let file = File::new(&cli, &bytes);

        let from_file = cli.run(&["send", "orders", "--file", file.path(), "--batch", "2", "-q"]);
        from_file.expect(0);
        assert_eq!(taken(&cli, "orders").await, orders(), "{name}, --file");

        cli.run_on(&["send", "orders", "--batch", "2", "-q"], &bytes).expect(0);
        assert_eq!(taken(&cli, "orders").await, orders(), "{name}, standard input");
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn array_causes_a_notice_and_can_be_sent_as_one_message() {
    let cli = Cli::with_queues(&["orders"]).await;
    let file = File::new(&cli, "[1, \"two\", null]\n");
    let send = |more: &[&str]| cli.run(&[&["send", "orders", "--file", file.path()], more].concat());

    let elements = send(&[]);
    elements.expect(0);
    assert_eq!(elements.stdout(), "3 messages sent to orders");
    assert!(
        elements.stderr().starts_with("vtq: the input is one array: each of its elements"),
        "{}",
        elements.stderr()
    );
    assert_eq!(send(&["--format", "lines"]).done(), "1 message sent to orders");
    assert_eq!(cli.run(&["send", "orders", "[1, 2]"]).done(), "5");
    assert_eq!(cli.run_on(&["send", "orders"], b"[1, 2]\n[3]\n").done(), "2 messages sent to orders");

    let expected = serde_json::json!([1, "two", null, [1, "two", null], [1, 2], [1, 2], [3]]);
    assert_eq!(Value::from(taken(&cli, "orders").await), expected);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn json_output_of_vtq_can_be_sent_again_with_its_headers() {
    let cli = Cli::with_queues(&["orders", "copies"]).await;
    cli.run(&["send", "orders", r#"{"order": 1.10}"#, "-H", "trace=a", "-H", "of=one"]).done();
    cli.run(&["send", "orders", "2"]).done();
    cli.run(&["read", "orders", "-n", "1"]).done();
    cli.run(&["fail", "orders", "1:1", "--permanent"]).done();
    let dead = cli.run(&["dlq", "show", "orders/1", "--payload", "--json"]).done();
    let live = cli.run(&["peek", "orders", "--json"]).done();

    for printed in [&dead, &live, &live.replace("}]", "}]\n")] {
        cli.run_on(&["send", "copies", "-H", "of=all"], printed.as_bytes()).expect(0);
    }
    let list = cli.run(&["dlq", "list", "--json"]).done();
    let refusal = cli.run_on(&["send", "copies", "-q"], list.as_bytes()).failed();

    assert_eq!(
        cli.sql("SELECT string_agg(concat_ws(' ', message, headers), ', ' ORDER BY msg_id) FROM vtq.copies")
            .await,
        r#"{"order": 1.10} {"of": "all", "trace": "a"}, 2 {"of": "all"}, 2 {"of": "all"}"#
    );
    assert!(refusal.contains("is a dead letter without its payload: `vtq dlq retry`"), "{refusal}");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn pgmq_rows_are_unwrapped_and_sqs_messages_cause_a_notice() {
    let cli = Cli::with_queues(&["orders"]).await;
    let row = r#"{"msg_id":7,"read_ct":1,"enqueued_at":"2026-01-31T08:00:00Z","vt":"2026-01-31T08:00:30Z","message":{"order":7},"headers":null}"#;
    let sqs = r#"{"Messages": [{"MessageId": "a", "ReceiptHandle": "b", "Body": "{\"order\": 7}"}]}"#;

    cli.run_on(&["send", "orders"], format!("{row}\n{row}\n").as_bytes()).expect(0);
    let refusal = cli.run_on(&["send", "orders"], sqs.as_bytes()).failed();

    assert_eq!(Value::from(taken(&cli, "orders").await), serde_json::json!([{"order": 7}, {"order": 7}]));
    assert!(refusal.contains("`jq -c '.Messages[].Body | fromjson'`"), "{refusal}");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn file_in_another_format_is_identified() {
    let cli = Cli::with_queues(&["orders"]).await;
    for (bytes, cause) in [
        (&b"\x28\xB5\x2F\xFD\0\0"[..], "it is compressed with zstd: `zstd -dc "),
        (b"BZh91AY&SY\x03", "it is compressed with bzip2"),
        (b"\xFD7zXZ\0\0", "it is compressed with xz"),
        (b"PK\x03\x04\x14\0", "it is a zip archive"),
        (
            &[&b"PK\x03\x04"[..], &[0; 26], b"[Content_Types].xml"].concat(),
            "it is an Excel or LibreOffice document",
        ),
        (b"\x89PNG\r\n\x1A\n", "it is an image"),
        (
            &utf16(ORDERS, u16::to_le_bytes),
            "line 1 is binary data, UTF-32, or UTF-16 without a byte order mark",
        ),
        (
            &utf16(ORDERS, u16::to_be_bytes),
            "line 1 is binary data, UTF-32, or UTF-16 without a byte order mark",
        ),
        (b"<!DOCTYPE html>\n<title>Log in</title>", "line 1 is not JSON but an HTML page"),
        (b"<?xml version=\"1.0\"?>", "line 1 is not JSON but XML"),
        (b"orders:\n  - order: 7\n", "line 1 is not JSON but YAML"),
        (b" message \n---------\n 7\n(1 row)\n", "line 1 is not JSON but a psql table"),
        (
            b"{\"name\": \"Andr\xE9\"}\n",
            "line 1 is not UTF-8: byte 0xE9 at column 15; if it was written on Windows: `iconv",
        ),
        (b"[{\"a\": 1}, {\"a\": 2}", "line 1 is not JSON: EOF while parsing a list"),
        (b"\x1F\x8B\x08\0\0\0", "cannot read the input: "),
    ] {
        let file = File::new(&cli, bytes);

        let from_file = cli.run(&["send", "orders", "--file", file.path()]).failed();
        let from_stream = cli.run_on(&["send", "orders"], bytes).failed();

        assert!(
            from_file.starts_with(&format!("nothing from {} was sent: {cause}", file.path())),
            "{from_file}"
        );
        assert!(from_stream.ends_with("nothing was sent"), "{from_stream}");
    }
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders").await, "0");
}

#[tokio::test]
async fn broken_stream_of_any_layout_resumes_at_the_reported_position() {
    let cli = Cli::with_queues(&["orders"]).await;
    for (broken, mended) in [
        ("[1,\n2, 3, 4, oops, 6]", "[1,\n2, 3, 4, 5, 6]"),
        (
            "{\"n\":1}{\"n\":2}{\"n\":3}{\"n\":}{\"n\":5}\n{\"n\":6}",
            "{\"n\":1}{\"n\":2}{\"n\":3}{\"n\":4}{\"n\":5}\n{\"n\":6}",
        ),
        (
            "{\n\"n\":1}\n{\n\"n\":2}\n{\n\"n\":3}\n{\n\"n\":}\n5\n6",
            "{\n\"n\":1}\n{\n\"n\":2}\n{\n\"n\":3}\n{\n\"n\":4}\n5\n6",
        ),
        ("1\n\n2\r\n3\n4\nNaN\n6", "1\n\n2\r\n3\n4\n5\n6"),
    ] {
        let refusal = cli.run_on(&["send", "orders", "--batch", "2", "-q"], broken.as_bytes()).failed();
        let (_, options) = refusal.split_once("resume with ").unwrap_or_else(|| panic!("{refusal}"));
        let rest = [&["send", "orders", "-q"], &options.split(' ').collect::<Vec<_>>()[..]].concat();
        cli.run_on(&rest, mended.as_bytes()).expect(0);

        let resumed = taken(&cli, "orders").await;
        cli.run_on(&["send", "orders", "-q"], mended.as_bytes()).expect(0);
        assert_eq!(resumed, taken(&cli, "orders").await, "{refusal}");
    }
}
