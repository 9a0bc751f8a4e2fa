//! `vtq send` of files and of standard input.

#[cfg(feature = "all-tests")]
mod outage;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use vtq_tests::wait_until;

use crate::support::Cli;

const WEBHOOKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/webhooks.ndjson");

/// A file that lives as long as the test.
pub(crate) struct File(PathBuf);

impl File {
    pub(crate) fn new(cli: &Cli, text: impl AsRef<[u8]>) -> Self {
        let path = std::env::temp_dir().join(format!("vtq-cli-{}.ndjson", cli.db.name()));
        fs::write(&path, text).unwrap();
        Self(path)
    }

    pub(crate) fn path(&self) -> &str {
        self.0.to_str().unwrap()
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn real_messages_arrive_as_they_were_sent_from_a_file_and_from_a_stream() {
    let cli = Cli::with_queues(&["hooks"]).await;
    let text = fs::read_to_string(WEBHOOKS).unwrap();
    let number = text.lines().count();

    let file = cli.run(&["send", "hooks", "--file", WEBHOOKS]).done();
    let stream = cli.run_on(&["send", "hooks", "--batch", "3", "--json"], text.as_bytes()).json();

    assert_eq!(file, format!("{number} messages sent to hooks"));
    assert_eq!(stream["sent"], number);
    for (place, line) in text.lines().enumerate() {
        for id in [place + 1, place + 1 + number] {
            // Dollar quotes: the texts are real, quotes and all.
            let same = cli
                .sql(&format!("SELECT message = $vtq${line}$vtq$ FROM vtq.hooks WHERE msg_id = {id}"))
                .await;
            assert_eq!(same, "t", "line {}", place + 1);
        }
    }
}

#[tokio::test]
async fn a_file_with_a_bad_line_is_not_sent_at_all() {
    let cli = Cli::with_queues(&["orders"]).await;
    for (text, fault) in [
        (&b"1\n\n2\n{\"a\":}\n3\n"[..], "line 4 is not JSON: expected value at column 6"),
        (b"1\n\"\\u0000\"\n", "line 2 contains a NUL character (\\u0000), which jsonb cannot store, at $"),
        (b"1\n{\"a\": 1", "line 2 is not JSON: EOF while parsing an object at column 7"),
    ] {
        let file = File::new(&cli, text);

        let refusal = cli.run(&["send", "orders", "--batch", "1", "--file", file.path()]).failed();

        assert_eq!(refusal, format!("nothing from {} was sent: {fault}", file.path()));
    }
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders").await, "0");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn line_that_only_the_database_rejects_rolls_back_the_file() {
    let cli = Cli::with_queues(&["orders"]).await;
    let deep = format!("1\n{}{}\n2\n", "[".repeat(60_000), "]".repeat(60_000));
    let file = File::new(&cli, &deep);

    let refusal = cli.run(&["send", "orders", "--batch", "1", "--file", file.path()]).failed();
    let stream = cli.run_on(&["send", "orders", "--batch", "1"], deep.as_bytes()).failed();

    assert!(refusal.contains("was sent: line 2 "), "{refusal}");
    assert!(stream.starts_with("line 2 ") && stream.ends_with("resume with --from-line 2"), "{stream}");
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders").await, "1");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn files_that_cannot_be_read_are_named() {
    let cli = Cli::with_queues(&["orders"]).await;

    let missing = cli.run(&["send", "orders", "--file", "/no/such/file"]).failed();
    let folder = cli.run(&["send", "orders", "--file", "/"]).failed();

    assert!(missing.starts_with("cannot read /no/such/file: No such file"), "{missing}");
    assert_eq!(folder, "cannot read /: it is a directory");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn bad_line_stops_a_stream_and_the_error_shows_how_to_resume() {
    let cli = Cli::with_queues(&["orders"]).await;
    let input = b"1\n2\n3\n4\noops\n6\n";

    let refusal = cli.run_on(&["send", "orders", "--batch", "3"], input).failed();

    assert_eq!(
        refusal,
        "line 5 is not JSON: expected value at column 1; 3 messages were sent, and nothing from line 4 on: resume with \
         --from-line 4"
    );
    assert_eq!(
        cli.sql("SELECT string_agg(message::text, ' ' ORDER BY msg_id) FROM vtq.orders").await,
        "1 2 3"
    );

    let mended = b"1\n2\n3\n4\n5\n6\n";
    let rest = cli.run_on(&["send", "orders", "-", "--from-line", "4"], mended).done();

    assert_eq!(rest, "3 messages sent to orders");
    assert_eq!(
        cli.sql("SELECT string_agg(message::text, ' ' ORDER BY msg_id) FROM vtq.orders").await,
        "1 2 3 4 5 6"
    );
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn blank_lines_crlf_and_byte_order_marks_are_accepted() {
    let cli = Cli::with_queues(&["orders"]).await;

    let sent = cli.run_on(&["send", "orders", "-"], b"\xEF\xBB\xBF{\"a\": 1}\r\n\r\n \n2").done();

    assert_eq!(sent, "2 messages sent to orders");
    assert_eq!(cli.run_on(&["send", "orders", "--file", "-"], b"3").done(), "1 message sent to orders");
    assert_eq!(cli.run_on(&["send", "orders", "--quiet"], b"4").done(), "");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn file_without_messages_is_not_a_success() {
    let cli = Cli::with_queues(&["orders"]).await;
    for text in ["", "\n \r\n", "\u{FEFF}", "[]"] {
        let file = File::new(&cli, text);

        let ran = cli.run(&["send", "orders", "--file", file.path()]);

        ran.expect(1);
        assert_eq!(ran.stdout(), "0 messages sent to orders", "{text:?}");
        assert!(ran.stderr().ends_with(&format!("{} contains no message", file.path())), "{}", ran.stderr());
    }
    // Many a job has nothing to send today.
    let stream = cli.run_on(&["send", "orders"], b"");
    stream.expect(0);
    assert_eq!(stream.stderr(), "vtq: standard input contained no message");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn stream_that_pauses_sends_the_lines_received_so_far() {
    let cli = Cli::with_queues(&["orders"]).await;
    let mut child = cli.command(&["send", "orders"]).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();

    stdin.write_all(b"1\n2\n").unwrap();

    wait_until(Duration::from_secs(20), "two messages", async || {
        cli.sql("SELECT count(*) FROM vtq.orders").await == "2"
    })
    .await;
    stdin.write_all(b"3").unwrap();
    drop(stdin);
    assert!(child.wait().unwrap().success());
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders").await, "3");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn memory_does_not_grow_with_the_number_of_long_messages() {
    const HALF: usize = 40;
    let cli = Cli::with_queues(&["orders"]).await;
    // A pause ends a batch, so on a busy machine the first half could have smaller ones than the second.
    let mut child = cli.command(&["send", "orders", "--batch", "1"]).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let line = format!("\"{}\"\n", "x".repeat(1_000_000));

    let mut most = Vec::new();
    for sent in [HALF, 2 * HALF] {
        for _ in 0..HALF {
            stdin.write_all(line.as_bytes()).unwrap();
        }
        wait_until(Duration::from_secs(120), "all messages", async || {
            cli.sql("SELECT count(*) FROM vtq.orders").await == sent.to_string()
        })
        .await;
        // The most that it ever had, while it still runs.
        let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
        let kilobytes = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        most.push(kilobytes.trim().trim_end_matches(" kB").parse::<usize>().unwrap());
    }
    assert!(most[1] < most[0] + 20_000, "{most:?} kB after {HALF} messages of 1 MB, and after as many again");
    drop(stdin);
    assert!(child.wait().unwrap().success());
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn buffered_first_line_causes_a_notice() {
    let cli = Cli::with_queues(&["orders"]).await;
    let mut child = cli.command(&["send", "orders"]).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let mut remarks = BufReader::new(child.stderr.take().unwrap()).lines();

    stdin.write_all(b"[1, 2]\n").unwrap();

    let remark = remarks.next().unwrap().unwrap();
    assert!(remark.starts_with("vtq: the first line is an array: it is sent when another line"), "{remark}");
    stdin.write_all(b"[3]\n").unwrap();
    drop(stdin);
    assert!(child.wait().unwrap().success());
    assert_eq!(cli.run(&["peek", "orders", "-n", "9"]).done(), "orders/1\t[1, 2]\norders/2\t[3]");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn headers_and_delays_apply_to_every_line() {
    let cli = Cli::with_queues(&["orders"]).await;

    cli.run_on(&["send", "orders", "-H", "k=v", "--delay", "1h", "--expires-in", "2h"], b"1\n2\n").done();

    let fits =
        "SELECT count(*) FROM vtq.orders WHERE headers = '{\"k\": \"v\"}' AND ready_at > now() + '59 min'
                AND expires_at > now() + '119 min'";
    assert_eq!(cli.sql(fits).await, "2");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn a_stream_to_an_unknown_queue_fails_before_it_is_read() {
    let cli = Cli::with_queues(&[]).await;

    let refusal = cli.run_on(&["send", "nowhere"], b"1\n").failed();

    assert!(refusal.starts_with("queue \"nowhere\" does not exist"), "{refusal}");
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn named_pipe_is_read_incrementally() {
    let cli = Cli::with_queues(&["orders"]).await;
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let writer = std::thread::spawn({
        let pipe = pipe.clone();
        move || std::fs::write(pipe, "1\n2\n")
    });

    let sent = cli.run(&["send", "orders", "--file", pipe.to_str().unwrap()]).done();

    assert_eq!(sent, "2 messages sent to orders");
    writer.join().unwrap().unwrap();
}
