//! Detects file formats from magic bytes, and guesses the format of lines that are not JSON.

use encoding_rs::{Encoding, UTF_8};
use infer::MatcherType;

/// The detected kind of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text(&'static Encoding),
    Gzip,
    /// A format that does not contain messages as text.
    Unsupported(&'static Unsupported),
}

/// An unsupported format, with the command that converts it if there is one.
///
/// `FILE` stands for the file; a command without it reads UTF-8 from standard input.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unsupported {
    pub(super) what: &'static str,
    pub(super) command: Option<&'static str>,
}

macro_rules! unsupported {
    ($what:expr) => {
        &Unsupported { what: $what, command: None }
    };
    ($what:literal, $command:expr) => {
        &Unsupported { what: $what, command: Some($command) }
    };
}

/// Describes text that contains a zero byte.
pub(super) const BINARY: &str = "binary data, UTF-32, or UTF-16 without a byte order mark at its start";

const WORKBOOK: &Unsupported = unsupported!("an Excel or LibreOffice document: save it as CSV first");
const UTF_32: &Unsupported = unsupported!("encoded in UTF-32", "iconv -f UTF-32 -t UTF-8");

/// The magic bytes of the formats that `infer` does not know.
const SIGNATURES: &[(&[u8], &Unsupported)] = &[
    (b"\xFF\xFE\0\0", UTF_32),
    (b"\0\0\xFE\xFF", UTF_32),
    (b"PGDMP", unsupported!("a pg_dump archive: read it with `pg_restore`")),
    (b"PGCOPY\n", unsupported!("a binary COPY: export it as text, `psql -At -c 'SELECT message FROM ...'`")),
    (b"PAR1", unsupported!("a Parquet file")),
    (b"Obj\x01", unsupported!("an Avro file")),
];

/// Detects the format of a file from its first bytes. Text without a byte order mark is UTF-8.
pub(super) fn of(head: &[u8]) -> Kind {
    // UTF-32's byte order mark begins with UTF-16's, so it is tested first.
    if let Some((_, unsupported)) = SIGNATURES.iter().find(|(magic, _)| head.starts_with(magic)) {
        return Kind::Unsupported(unsupported);
    }
    match Encoding::for_bom(head) {
        Some((encoding, _)) => Kind::Text(encoding),
        None => of_binary(head).unwrap_or(Kind::Text(UTF_8)),
    }
}

fn of_binary(head: &[u8]) -> Option<Kind> {
    // Magic bytes also occur in text, as "ustar" does in "mustard". JSON has none of these control characters.
    if !head.iter().any(|byte| byte.is_ascii_control() && !b"\t\n\r\x1E\x7F".contains(byte)) {
        return None;
    }
    let format = infer::get(head)?;
    Some(Kind::Unsupported(match (format.extension(), format.matcher_type()) {
        ("gz", _) => return Some(Kind::Gzip),
        ("zst", _) => unsupported!("compressed with zstd", "zstd -dc FILE"),
        ("bz2", _) => unsupported!("compressed with bzip2", "bzip2 -dc FILE"),
        ("xz", _) => unsupported!("compressed with xz", "xz -dc FILE"),
        ("lz4", _) => unsupported!("compressed with lz4", "lz4 -dc FILE"),
        ("Z", _) => unsupported!("compressed with compress", "gzip -dc FILE"),
        ("7z", _) => unsupported!("a 7z archive", "7z x -so FILE"),
        ("zip", _) if is_workbook(head) => WORKBOOK,
        ("zip", _) => unsupported!("a zip archive", "unzip -p FILE"),
        ("tar", _) => unsupported!("a tar archive", "tar -xOf FILE"),
        ("sqlite", _) => unsupported!("an SQLite database"),
        ("pdf", _) => unsupported!("a PDF"),
        ("elf", _) => unsupported!("an executable"),
        (_, MatcherType::Doc) => WORKBOOK,
        (_, MatcherType::Image) => unsupported!("an image"),
        _ => return None,
    }))
}

/// Tests the name of a zip archive's first entry. `infer` knows only some of the orders in which programs write the entries.
fn is_workbook(zip: &[u8]) -> bool {
    let name = zip.get(30..).unwrap_or_default();
    ["[Content_Types].xml", "_rels/", "docProps/", "xl/"]
        .iter()
        .any(|start| name.starts_with(start.as_bytes()))
}

/// Guesses the format of a line that is not JSON. `next` is the following line, and may be empty.
pub(super) fn of_text(line: &str, next: &str) -> Option<&'static Unsupported> {
    let start: String = line.chars().take(20).collect::<String>().to_ascii_lowercase();
    let begins = |words: &[&str]| words.iter().any(|word| start.starts_with(word));
    Some(if line.contains('\0') {
        unsupported!(BINARY)
    } else if begins(&["<!doctype html", "<html", "<head", "<body"]) {
        unsupported!("an HTML page, such as a login page that was saved in place of the export")
    } else if begins(&["```"]) {
        unsupported!("Markdown: remove the code fences")
    } else if begins(&["//", "/*", "#"]) {
        unsupported!("a comment, which JSON does not allow")
    } else if begins(&["<"]) {
        unsupported!("XML: convert it to JSON first")
    } else if line == "--" || begins(&["-- ", "insert into ", "create ", "copy ", "begin;", "set "]) {
        unsupported!("SQL: run it with `psql`")
    } else if line == "---" || begins(&["%yaml", "- "]) || (is_yaml(line) && is_yaml(next)) {
        unsupported!("YAML: convert it to JSON first")
    } else if next.len() > 2 && next.bytes().all(|byte| matches!(byte, b'-' | b'+')) {
        unsupported!("a psql table: use `psql -At` to print only the values")
    } else if is_printed_by_vtq(line) {
        unsupported!("vtq's text output; use --json output, or extract the payloads", "cut -f2-")
    } else if line == r"\N" || (line.contains(r"\\") && is_json(&line.replace(r"\\", r"\"))) {
        // COPY writes `\N` for null and doubles each backslash.
        unsupported!("COPY text output, with doubled backslashes", r"sed '/^\\N$/d; s/\\\\/\\/g'")
    } else if line.starts_with("\"{\"\"") || line.starts_with("\"[{\"\"") {
        unsupported!(
            "CSV with JSON in it",
            "python3 -c 'import csv; [print(row[0]) for row in csv.reader(open(0, encoding=\"utf-8-sig\", newline=\"\"))]'"
        )
    } else if begins(&["{'", "[{'", "['"]) {
        unsupported!(
            "a Python literal",
            "python3 -c 'import ast, json; [print(json.dumps(ast.literal_eval(line))) for line in open(0)]'"
        )
    } else if line.strip_suffix(',').is_some_and(is_json) {
        unsupported!("the inside of an array, with a comma after each message", "sed 's/,[[:space:]]*$//'")
    } else if line.split('\t').skip(1).any(|cell| cell.starts_with('{') && is_json(cell)) {
        unsupported!("a row of columns: extract the message column with `cut -f`")
    } else {
        return separated(line, next);
    })
}

/// Detects a table's column separator. The next line must contain it equally often.
fn separated(line: &str, next: &str) -> Option<&'static Unsupported> {
    macro_rules! csv {
        ($what:literal, $delimiter:literal) => {
            unsupported!(
                $what,
                concat!(
                    "python3 -c 'import csv, json; [print(json.dumps(row)) for row in csv.DictReader(",
                    "open(0, encoding=\"utf-8-sig\", newline=\"\"), delimiter=\"",
                    $delimiter,
                    "\")]'"
                )
            )
        };
    }
    let columns = |text: &str, separator: char| {
        let mut is_quoted = false;
        let is_border = |one: char| {
            is_quoted ^= one == '"';
            one == separator && !is_quoted
        };
        text.chars().map(is_border).filter(|is_border| *is_border).count()
    };
    if line.starts_with(['{', '[']) {
        return None;
    }
    let separator = ['\t', ';', ',', '|'].into_iter().find(|separator| {
        let number = columns(line, *separator);
        // Prose has commas too, so a single line counts as a row only if it has no spaces.
        let is_row = if next.is_empty() { !line.contains(' ') } else { columns(next, *separator) == number };
        number > 0 && is_row
    });
    Some(match separator? {
        '\t' => csv!("TSV", "\\t"),
        ';' => csv!("CSV with semicolons", ";"),
        ',' => csv!("CSV", ","),
        _ => csv!("CSV with pipes", "|"),
    })
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

/// A line such as `name: value` or `name:`, or one that belongs to it.
fn is_yaml(line: &str) -> bool {
    let text = line.trim_start();
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|one| one.is_ascii_alphanumeric() || matches!(one, '_' | '-'))
    };
    text.starts_with("- ")
        || text
            .split_once(':')
            .is_some_and(|(name, value)| is_name(name) && (value.is_empty() || value.starts_with(' ')))
}

/// `ID:READ_CT` or `QUEUE/ID`, a tab and a message.
fn is_printed_by_vtq(line: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let Some((name, message)) = line.split_once('\t') else { return false };
    let has_name = match (name.split_once(':'), name.split_once('/')) {
        (Some((id, read_ct)), None) => is_number(id) && is_number(read_ct),
        (None, Some((_, id))) => is_number(id),
        _ => false,
    };
    has_name && is_json(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_that_of_the_byte_order_mark() {
        for (head, encoding) in [
            (&b"{\"a\":1}"[..], UTF_8),
            (b"\xEF\xBB\xBF1", UTF_8),
            (b"", UTF_8),
            (b"\xFF\xFE{\0", encoding_rs::UTF_16LE),
            (b"\xFE\xFF\0{", encoding_rs::UTF_16BE),
        ] {
            assert_eq!(of(head), Kind::Text(encoding), "{head:?}");
        }
    }

    #[test]
    fn text_that_contains_magic_bytes_is_text() {
        let mustard = format!("{:255}\"mustard\"\n", "");
        assert!(infer::archive::is_tar(mustard.as_bytes()));

        for text in [&mustard, "BMI,weight\n22,70\n", r#"{"a":"ftypavif"}"#] {
            assert_eq!(of(text.as_bytes()), Kind::Text(UTF_8), "{text}");
        }
    }

    #[test]
    fn format_of_a_line_that_is_not_json_is_identified() {
        for (line, next, what) in [
            ("<!DOCTYPE html>", "<html>", "an HTML page"),
            ("<?xml version=\"1.0\"?>", "", "XML"),
            ("--", "-- PostgreSQL database dump", "SQL"),
            ("---", "order: 7", "YAML"),
            ("order: 7", "items:", "YAML"),
            ("- order: 7", "", "YAML"),
            (" message ", "---------", "a psql table"),
            ("orders/7\t{\"a\": 1}", "", "vtq's text output"),
            ("7:1\t{\"a\": 1}", "", "vtq's text output"),
            (r#"{"a": "say \\"x\\""}"#, "", "COPY text output"),
            (r"\N", "", "COPY text output"),
            (r#""{""order"": 7}""#, "", "CSV with JSON"),
            ("{'order': 7}", "", "a Python literal"),
            ("{\"order\": 7},", "", "the inside of an array"),
            ("7\t{\"order\": 7}", "", "a row of columns"),
            ("id,name", "7,Ada", "CSV"),
            ("id;name;price", "7;\"a;b\";1,5", "CSV with semicolons"),
            ("id\tname", "7\tAda", "TSV"),
            ("1,2", "", "CSV"),
        ] {
            let known = of_text(line, next).map(|unsupported| unsupported.what).unwrap_or_default();
            assert!(known.starts_with(what), "{line}: {known}");
        }
        for (line, next) in [
            ("oops", ""),
            ("{\"a\":}", "{\"a\": 1, \"b\": 2}"),
            ("ERROR: no, not that", "LINE 1: x"),
            ("", ""),
        ] {
            assert_eq!(of_text(line, next), None, "{line}");
        }
    }
}
