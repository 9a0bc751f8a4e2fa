//! `vtq send` rejects some file formats and suggests a command that converts them. These tests run those commands, which
//! need Python.

#![allow(clippy::unwrap_used)]

#[path = "cli/files/samples.rs"]
mod samples;
#[allow(dead_code, reason = "shared with the larger suite")]
#[path = "cli/support.rs"]
mod support;

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::samples::{ORDERS, gzip, orders, taken, utf16};
use crate::support::{Cli, run};

#[tokio::test]
async fn suggested_command_sends_the_rejected_file() {
    let cli = Cli::with_queues(&["orders"]).await;
    let folder = Path::new(env!("CARGO_BIN_EXE_vtq")).parent().unwrap();
    let path = std::env::join_paths(
        std::iter::once(folder.to_owned()).chain(std::env::split_paths(&std::env::var_os("PATH").unwrap())),
    );
    let doubled = ORDERS.replace('\\', r"\\") + "\\N\n";
    let printed: String = ORDERS.lines().map(|line| format!("orders/7\t{line}\n")).collect();
    let quoted: String =
        ORDERS.lines().map(|line| format!("\"{}\"\r\n", line.replace('"', "\"\""))).collect();
    let latin =
        |text: &str| text.chars().map(|one| u8::try_from(u32::from(one)).unwrap()).collect::<Vec<u8>>();
    let utf32: Vec<u8> =
        format!("\u{FEFF}{ORDERS}").chars().flat_map(|one| u32::from(one).to_le_bytes()).collect();
    let rows = serde_json::json!([{"id": "7", "name": "Ada, \"A\""}, {"id": "8", "name": "Zoë"}]);
    for (bytes, expected) in [
        (doubled.into_bytes(), Value::from(orders())),
        (printed.into_bytes(), Value::from(orders())),
        (quoted.into_bytes(), Value::from(orders())),
        ("\u{FEFF}id,name\r\n7,\"Ada, \"\"A\"\"\"\r\n8,Zoë\r\n".into(), rows.clone()),
        ("id;name\n7;\"Ada, \"\"A\"\"\"\n8;Zoë\n".into(), rows.clone()),
        (utf16("\u{FEFF}id\tname\r\n7\t\"Ada, \"\"A\"\"\"\r\n8\tZoë\r\n", u16::to_le_bytes), rows.clone()),
        (gzip(&utf32), Value::from(orders())),
        (utf32, Value::from(orders())),
        (gzip(b"id,name\n7,Ada\n"), serde_json::json!([{"id": "7", "name": "Ada"}])),
        (latin("{\"name\": \"Zoë\"}\n"), serde_json::json!([{"name": "Zoë"}])),
    ] {
        let file = tempfile::Builder::new().suffix(".ndjson").tempfile().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let refusal = cli.run(&["send", "orders", "--file", file.path().to_str().unwrap()]).failed();
        let command = refusal.split('`').nth(1).unwrap_or_else(|| panic!("no command in {refusal}"));

        let mut shell = Command::new("sh");
        shell
            .args(["-c", command])
            .env("PATH", path.as_ref().unwrap())
            .env_remove("VTQ_SHARD_URLS")
            .env("DATABASE_URL", cli.db.url());
        run(shell).done();

        assert_eq!(Value::from(taken(&cli, "orders").await), expected, "{command}");
    }
}
