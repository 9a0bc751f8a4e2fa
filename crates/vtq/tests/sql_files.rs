//! The files of `sql/` keep their form: what the file holds, and above each function what it does.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// A file of `sql/`: its path there without the ending, and its text.
struct File {
    name: String,
    text: String,
}

/// What a file creates, with what stands above it.
struct Object<'a> {
    name: &'a str,
    header: &'a str,
    /// Its definition, without comments and the hints of its errors.
    code: String,
}

impl File {
    fn is_migration(&self) -> bool {
        self.name.starts_with("migrations/")
    }

    /// Whether it defines a function for the queue called `QUEUE`.
    fn is_per_queue(&self) -> bool {
        self.name.contains("per_queue/")
    }

    fn objects(&self) -> Vec<Object<'_>> {
        let mut objects = Vec::new();
        for (at, _) in self.text.match_indices("\nCREATE ") {
            let line = self.text[at + 1..].lines().next().unwrap();
            // An index is part of its table.
            if line.starts_with("CREATE INDEX ") || self.is_in_a_body(at) {
                continue;
            }
            let name = line
                .split('(')
                .next()
                .unwrap()
                .trim_end_matches(" WITH ")
                .split_whitespace()
                .next_back()
                .unwrap();
            let above = &self.text[..at];
            let header = above.rfind("\n\n").map_or(above, |gap| &above[gap + 2..]);
            let quote = if self.is_per_queue() { "$body$" } else { "$$" };
            let code = (self.text[at..].splitn(3, quote).take(2).flat_map(str::lines))
                .filter(|line| !line.trim_start().starts_with("--") && !line.contains("HINT ="))
                .collect();
            objects.push(Object { name, header, code });
        }
        objects
    }

    /// The text between `$$` is that of a function, and no statement of the file.
    fn is_in_a_body(&self, at: usize) -> bool {
        self.text[..at].matches("$$").count() % 2 == 1
    }
}

fn collect(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, found);
        } else if path.extension().is_some_and(|ending| ending == "sql") {
            found.push(path);
        }
    }
}

fn files() -> Vec<File> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("sql");
    let mut paths = Vec::new();
    collect(&root, &mut paths);
    assert!(paths.len() > 30, "{} files", paths.len());
    let file = |path: PathBuf| {
        let name = path.strip_prefix(&root).unwrap().to_str().unwrap();
        File { name: name.strip_suffix(".sql").unwrap().to_owned(), text: fs::read_to_string(&path).unwrap() }
    };
    paths.into_iter().map(file).collect()
}

#[test]
fn every_file_is_named_once_in_sql_rs() {
    let list = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("src/sql.rs")).unwrap();

    for file in files() {
        let (list, name) = match file.name.rsplit_once('/').filter(|_| file.is_per_queue()) {
            Some((folder, operation)) => {
                let (_, rest) = list.rsplit_once(&format!("\"{folder}\", \"")).unwrap();
                (format!("\"{}", rest.split(')').next().unwrap()), operation)
            }
            None => (list.replace("\"pgmq/per_queue\", ", ""), file.name.as_str()),
        };
        assert_eq!(list.matches(&format!("\"{name}\"")).count(), 1, "{}", file.name);
    }
}

#[test]
fn every_file_begins_with_a_comment() {
    for file in files() {
        assert!(file.text.starts_with("-- "), "{}", file.name);
    }
}

#[test]
fn every_object_is_introduced_and_has_a_comment_unless_it_is_a_private_function() {
    let mut count = 0;
    for file in files().iter().filter(|file| !file.is_migration()) {
        for Object { name, header, .. } in file.objects() {
            count += 1;
            assert!(header.starts_with(&format!("-- {name}: ")), "{}: {name} begins {header:?}", file.name);
            let kinds =
                ["FUNCTION", "TABLE", "VIEW", "SEQUENCE"].map(|kind| format!("\nCOMMENT ON {kind} {name}"));
            let is_private_function = file.is_per_queue()
                || name.contains("._") && file.text.contains(&format!("FUNCTION {name}("));
            let has_comment = kinds.iter().any(|comment| file.text.contains(comment));
            assert_eq!(has_comment, !is_private_function, "{}: {name}", file.name);
        }
    }
    assert!(count > 150, "{count} objects");
}

#[test]
fn every_function_may_be_installed_again() {
    for file in files() {
        let creates = file.text.matches("\nCREATE FUNCTION ").count();
        // `vtq._for_queue` adds OR REPLACE.
        assert_eq!(creates, usize::from(file.is_per_queue()), "{}", file.name);
    }
}

#[test]
fn every_function_that_turns_a_kind_of_plan_off_turns_jit_off() {
    for file in files() {
        for function in file.text.split("\nCREATE ").skip(1) {
            let head = function.split("\nAS $").next().unwrap();
            assert!(
                !head.contains("\nSET enable_") || head.contains("\nSET jit = off"),
                "{}: {head}",
                file.name
            );
        }
    }
}

#[test]
fn every_own_sqlstate_is_explained() {
    let readme = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("sql/README.md")).unwrap();

    for file in files() {
        for (at, _) in file.text.match_indices("ERRCODE = '") {
            let code = &file.text[at + 11..at + 16];
            assert!(readme.contains(&format!("| `{code}` |")), "{} raises {code}", file.name);
        }
    }
}

#[test]
fn no_line_ends_in_blanks_and_no_file_without_a_line_feed() {
    for file in files() {
        let ragged = file.text.lines().find(|line| line.ends_with([' ', '\t']) || line.contains('\t'));
        assert_eq!(ragged, None, "{}", file.name);
        assert!(file.text.ends_with('\n'), "{}", file.name);
    }
}

#[test]
fn the_core_calls_higher_layers_only_through_the_documented_hooks() {
    let readme = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("sql/README.md")).unwrap();
    let (_, section) = readme.split_once("\n## Hooks\n").unwrap();
    let rows = section.split("\n## ").next().unwrap().lines().filter_map(|line| line.strip_prefix("| `"));
    let documented: BTreeSet<&str> = rows.map(|row| row.split('`').next().unwrap()).collect();
    let files = files();
    let (core, above): (Vec<&File>, Vec<&File>) = (files.iter())
        .filter(|file| !file.is_migration() && !file.name.starts_with("schema/"))
        .partition(|file| file.name.starts_with("core/") || file.name.starts_with("per_queue/"));
    let core_code: String = core.iter().flat_map(|file| file.objects()).map(|object| object.code).collect();

    let called: BTreeSet<&str> = (above.iter().flat_map(|file| file.objects()))
        .map(|object| object.name)
        .filter(|name| core_code.contains(&format!("{name}(")))
        .collect();

    assert_eq!(called, documented);
    // The hooks into `compat/` only read what earlier releases have stored.
    let compat = above.iter().filter(|file| file.name.starts_with("compat/")).flat_map(|file| file.objects());
    let temporary: BTreeSet<&str> = compat.map(|object| object.name).collect();
    assert!(called.difference(&temporary).count() <= 6 && !core_code.contains("pgmq."), "{called:?}");
}

/// The callers are the public functions, the tables, and the programs of the previous release and this one.
#[test]
fn every_private_function_is_reachable() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let calls = fs::read_to_string(root.join("../../tests/it/library/released/client_calls.sql")).unwrap();
    let files = files();
    let current = || files.iter().filter(|file| !file.is_migration());
    let is_private = |object: &Object<'_>| {
        object.code.contains(" FUNCTION ") && (object.name.contains("._") || object.name.contains("QUEUE."))
    };
    let (mut unreached, public): (Vec<_>, Vec<_>) = current()
        .flat_map(File::objects)
        .partition(|object| is_private(object) && !object.name.starts_with("pg_temp."));
    let mut callers: Vec<String> = public.into_iter().map(|object| object.code).collect();
    callers.push(calls.replace("\"_q.", "\"_QUEUE."));
    // That list has only the schema vtq.
    let installation = fs::read_to_string(root.join("src/sql/install.rs")).unwrap();
    let is_call = |line: &&str| line.contains("PERFORM pgmq._") || line.contains("SELECT pgmq._");
    callers.extend(installation.lines().filter(is_call).map(str::to_owned));
    assert!(unreached.len() > 500, "{}", unreached.len());

    while let Some(code) = callers.pop() {
        callers.extend(
            unreached.extract_if(.., |object| mentions(&code, object.name)).map(|object| object.code),
        );
    }

    assert_eq!(unreached.iter().map(|object| object.name).collect::<Vec<_>>(), [""; 0]);
}

/// Whether code names a function. Shared functions name a per-queue one by its operation, in a last argument.
fn mentions(code: &str, function: &str) -> bool {
    let is_whole = |(at, _): (usize, &str)| {
        !code[at + function.len()..].starts_with(|next: char| next.is_alphanumeric() || next == '_')
    };
    if code.match_indices(function).any(is_whole) {
        return true;
    }
    let Some((schema, operation)) = function.split_once("QUEUE.") else { return false };
    let takers: &[&str] = match schema {
        "pgmq.\"" => &["pgmq._per_queue_function(", "pgmq._remove("],
        _ => &["vtq._per_queue_function("],
    };
    let argument = format!(", '{}')", operation.trim_end_matches('"'));
    takers.iter().any(|taker| code.contains(taker)) && code.contains(&argument)
}

/// Each rule has one owner. A text may appear only in the files that are listed with it.
#[test]
fn states_and_lanes_are_defined_only_by_their_owners() {
    let owners: [(&str, &[&str]); 9] = [
        ("vt <> m.ready_at", &["core/row"]),
        ("started_read_ct <", &["core/row"]),
        ("ready_at = 'infinity'", &["core/row"]),
        ("ready_at < 'infinity'", &["core/row"]),
        ("m.read_ct - m.refunded_ct", &["core/row"]),
        ("lane_place =", &["core/", "per_queue/"]),
        (".advance\"(", &["per_queue/"]),
        ("INSERT INTO vtq.\"QUEUE\"", &["per_queue/send", "per_queue/enqueue_v2"]),
        ("group_on_dead = 'pause'", &["core/lanes", "core/enqueue", "per_queue/advance"]),
    ];
    let files = files();

    for (text, owners) in owners {
        let users: Vec<&str> = (files.iter().filter(|file| !file.is_migration()))
            .filter(|file| file.objects().iter().any(|object| object.code.contains(text)))
            .map(|file| file.name.as_str())
            .collect();
        let is_owner = |user: &&str| owners.iter().any(|owner| user.starts_with(owner));
        assert!(users.iter().all(is_owner), "{text}: {users:?}");
    }
}
