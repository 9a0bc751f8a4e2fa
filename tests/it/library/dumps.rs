//! The dumps of released formats. See `released/README.md`.

use std::io::{self, Cursor};

use flate2::read::GzDecoder;
use futures_util::SinkExt;
use tokio_postgres::Client;

pub(super) type Dump = &'static [u8];

pub(super) const FORMAT_1: Dump = include_bytes!("released/format_1.sql.gz");
pub(super) const FORMAT_2: Dump = include_bytes!("released/format_2.sql.gz");
pub(super) const FORMAT_3: Dump = include_bytes!("released/format_3.sql.gz");
pub(super) const FORMAT_4: Dump = include_bytes!("released/format_4.sql.gz");
pub(super) const FORMAT_5: Dump = include_bytes!("released/format_5.sql.gz");
pub(super) const FORMAT_6: Dump = include_bytes!("released/format_6.sql.gz");
pub(super) const FORMAT_7: Dump = include_bytes!("released/format_7.sql.gz");
pub(super) const FORMAT_8: Dump = include_bytes!("released/format_8.sql.gz");
pub(super) const FORMAT_9: Dump = include_bytes!("released/format_9.sql.gz");
pub(super) const FORMAT_10: Dump = include_bytes!("released/format_10.sql.gz");
pub(super) const FORMAT_11: Dump = include_bytes!("released/format_11.sql.gz");
pub(super) const FORMAT_12: Dump = include_bytes!("released/format_12.sql.gz");
pub(super) const FORMAT_13: Dump = include_bytes!("released/format_13.sql.gz");
pub(super) const FORMAT_14: Dump = include_bytes!("released/format_14.sql.gz");
pub(super) const RELEASE_0_2_0: Dump = include_bytes!("released/release_0_2_0.sql.gz");
pub(super) const FORMATS: [Dump; 14] = [
    FORMAT_1, FORMAT_2, FORMAT_3, FORMAT_4, FORMAT_5, FORMAT_6, FORMAT_7, FORMAT_8, FORMAT_9, FORMAT_10,
    FORMAT_11, FORMAT_12, FORMAT_13, FORMAT_14,
];

/// Does what psql does with a dump: statements as they stand, and the rows of a COPY up to the line `\.`.
pub(super) async fn restore(client: &Client, dump: Dump) {
    let dump = io::read_to_string(GzDecoder::new(dump)).unwrap();
    let mut statements = String::new();
    let mut lines = dump.lines();
    while let Some(line) = lines.next() {
        if line.starts_with("COPY ") && line.ends_with(" FROM stdin;") {
            client.batch_execute(&std::mem::take(&mut statements)).await.unwrap();
            let rows: String =
                lines.by_ref().take_while(|row| *row != "\\.").flat_map(|row| [row, "\n"]).collect();
            let mut sink = Box::pin(client.copy_in(line).await.unwrap());
            sink.send(Cursor::new(rows.into_bytes())).await.unwrap();
            sink.close().await.unwrap();
        } else if line.contains(" SET (pg_attver=") {
            // PostgreSQL 15.20 has added this option to each column, and older servers reject it.
        } else if !line.starts_with('\\') {
            statements.push_str(line);
            statements.push('\n');
        }
    }
    client.batch_execute(&statements).await.unwrap();
}
