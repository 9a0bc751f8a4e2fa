//! The source files of each crate in `crates/` form no import cycle, parent and child modules included.
//! The CLI's commands do not import each other, and `vtq-connect` keeps a small interface.
//!
//! A file depends on the file that defines an item which it names, in a `use` or by a path, macro arguments included.
//! `mod x;`, re-exports and `#[cfg(test)]` items are not dependencies. Method calls are not followed.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

#[test]
fn no_crate_has_an_import_cycle() {
    let sources = fs::read_dir("..").unwrap().map(|folder| folder.unwrap().path().join("src"));
    let roots = sources.flat_map(|src| ["lib.rs", "main.rs"].map(|root| (src.clone(), root)));
    let roots: Vec<_> = roots.filter(|(src, root)| src.join(root).exists()).collect();
    assert!(roots.contains(&("../vtq-cli/src".into(), "main.rs")), "{roots:?}");

    let cycle =
        |(src, root): &(PathBuf, &str)| Some(format!("{}: {}", src.display(), find_cycle(src, root)?));
    assert_eq!(roots.iter().filter_map(cycle).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn connect_crate_exports_at_most_12_names() {
    let source = fs::read_to_string("../vtq-connect/src/lib.rs").unwrap();
    let mut root = Module::default();
    root.scan(source.parse().unwrap());

    assert!((1..=12).contains(&root.imports.len()), "{:?}", root.imports.keys());
    let mut exports = source.lines().filter(|line| line.starts_with("pub "));
    assert!(
        exports.all(|line| line.starts_with("pub use ") && !line.contains('*')),
        "export each item by name"
    );
}

#[test]
fn connect_crate_owns_tls_and_does_not_depend_on_vtq() {
    let names = |manifest: &str| -> Vec<String> {
        let text = fs::read_to_string(manifest).unwrap();
        // A feature can have the name of a dependency.
        let lines = text.lines().filter(|line| !line.contains(r#" = ["vtq-connect/"#));
        lines.filter_map(|line| line.split(['.', ' ']).next()).map(String::from).collect()
    };
    let (library, connect) = (names("Cargo.toml"), names("../vtq-connect/Cargo.toml"));

    assert!(!connect.contains(&"vtq".into()));
    for name in ["p521", "rustls", "rustls-native-certs", "x509-cert"].map(String::from) {
        assert!(connect.contains(&name) && !library.contains(&name), "{name}");
    }
}

#[test]
fn cycle_is_found_and_named() {
    for (parent, child, is_cycle) in [
        ("use a::A;", "use super::Parent;", true),
        ("fn f() { run!(a::f()) }", "fn f() { crate::f() }", true),
        ("pub use a::{A as B}; fn f(_: B) {}", "use crate::{f, g};", true),
        ("pub use a::A; fn f(a: u8) {}", "use super::f;", false),
        ("pub use a::A; fn f(_: A) {}", "pub(super) fn f(_: crate::A) {}", false),
        ("use a::A;", "#[cfg(test)] use super::Parent;", false),
    ] {
        let src = tempfile::tempdir().unwrap();
        fs::write(src.path().join("lib.rs"), format!("mod a; {parent}")).unwrap();
        fs::write(src.path().join("a.rs"), child).unwrap();

        let expected = is_cycle.then_some("a.rs -> lib.rs -> a.rs");
        assert_eq!(find_cycle(src.path(), "lib.rs").as_deref(), expected, "{parent} / {child}");
    }
}

#[test]
fn no_command_is_imported_from_outside_its_module() {
    assert_eq!(command_imports(Path::new("../vtq-cli/src")), [""; 0], "move shared code to support/");
}

#[test]
fn import_of_a_command_is_found_and_named() {
    let src = tempfile::tempdir().unwrap();
    fs::create_dir_all(src.path().join("cmd/a")).unwrap();
    for (file, text) in [
        ("main.rs", "mod cmd; mod support; fn main() { cmd::run() }"),
        ("support.rs", "use crate::cmd::b::run;"),
        ("cmd.rs", "mod a; mod b; fn run() { a::run(); b::run() }"),
        ("cmd/a.rs", "mod part; fn run() { part::f(); crate::support::f() }"),
        ("cmd/a/part.rs", "fn f() { crate::cmd::b::run() }"),
        ("cmd/b.rs", "use super::a;"),
    ] {
        fs::write(src.path().join(file), text).unwrap();
    }

    let expected = ["cmd/a/part.rs -> cmd/b.rs", "cmd/b.rs -> cmd/a.rs", "support.rs -> cmd/b.rs"];
    assert_eq!(command_imports(src.path()), expected);
}

/// A path such as `crate::error::Error`, split at `::`.
type Segments = Vec<String>;

#[derive(Default)]
struct Module {
    file: String,
    children: Vec<String>,
    /// The path behind each name that a `use` brings into scope.
    imports: BTreeMap<String, Segments>,
    /// The paths that the file depends on.
    paths: BTreeSet<Segments>,
}

impl Module {
    fn scan(&mut self, stream: TokenStream) {
        let tokens: Vec<_> = stream.into_iter().collect();
        for item in tokens.split_inclusive(|token| matches!(&*text(token), ";" | "," | "{}")) {
            let words: Vec<_> = item.iter().map(text).collect();
            let find = |word: &str| words.iter().position(|other| other == word);
            // The path in `pub(in crate::x)` is a visibility.
            if find("[cfg(test)]").is_some() || words[0] == "in" {
                continue;
            }
            if let Some(at) = find("mod").filter(|at| words[at + 2] == ";") {
                self.children.push(words[at + 1].clone());
            } else if let Some(at) = find("use").filter(|at| words[at + 1] != "<") {
                self.scan_use(Vec::new(), &item[at + 1..], find("pub").is_some());
            } else {
                self.scan_code(item, &words.join(" "));
            }
        }
    }

    fn scan_use(&mut self, mut path: Segments, tree: &[TokenTree], is_reexport: bool) {
        let mut names = tree.iter().filter(|token| matches!(token, TokenTree::Ident(_))).map(text);
        path.extend(names.by_ref().take_while(|name| name != "as").filter(|name| name != "self"));
        if let Some(TokenTree::Group(group)) = tree.last() {
            let tokens: Vec<_> = group.stream().into_iter().collect();
            for branch in tokens.split(|token| text(token) == ",").filter(|branch| !branch.is_empty()) {
                self.scan_use(path.clone(), branch, is_reexport);
            }
            return;
        }
        self.imports.insert(names.next().or(path.last().cloned()).unwrap(), path.clone());
        if !is_reexport {
            self.paths.insert(path);
        }
    }

    fn scan_code(&mut self, item: &[TokenTree], code: &str) {
        for word in code.replace(" : : ", "::").split(' ') {
            if word.contains("::") || self.imports.contains_key(word) {
                self.paths.insert(word.split("::").map(String::from).collect());
            }
        }
        for token in item {
            if let TokenTree::Group(group) = token {
                self.scan(group.stream());
            }
        }
    }
}

/// Returns a token as one word. The content of a block or a literal is left out.
fn text(token: &TokenTree) -> String {
    match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => "{}".into(),
        TokenTree::Literal(_) => String::new(),
        _ => token.to_string().replace(' ', ""),
    }
}

/// Reads a module and all modules below it.
fn load(src: &Path, file: String, name: Segments, modules: &mut BTreeMap<Segments, Module>) {
    let tokens = fs::read_to_string(src.join(&file)).unwrap().parse().unwrap();
    let mut module = Module { file, ..Module::default() };
    module.scan(tokens);
    for child in &module.children {
        let child: Segments = name.iter().chain([child]).cloned().collect();
        let files = [".rs", "/mod.rs"].map(|ending| child.join("/") + ending);
        load(src, files.into_iter().find(|file| src.join(file).exists()).unwrap(), child, modules);
    }
    modules.insert(name, module);
}

/// Returns the file that defines `path`, as seen from the module `from`. A path into another crate stays in `from`.
fn resolve<'a>(modules: &'a BTreeMap<Segments, Module>, from: &[String], path: &[String]) -> &'a str {
    let module = &modules[from];
    let Some((first, rest)) = path.split_first() else { return &module.file };
    match (first.as_str(), module.imports.get(first)) {
        ("crate", _) => resolve(modules, &[], rest),
        ("self", _) => resolve(modules, from, rest),
        ("super", _) => resolve(modules, &from[..from.len() - 1], rest),
        _ if module.children.contains(first) => resolve(modules, &[from, &path[..1]].concat(), rest),
        (_, Some(import)) if import[0] != *first => resolve(modules, from, &[import, rest].concat()),
        _ => &module.file,
    }
}

/// Returns each pair of a file and another file that it depends on.
fn dependencies(src: &Path, root: &str) -> BTreeSet<(String, String)> {
    let mut modules = BTreeMap::new();
    load(src, root.into(), Vec::new(), &mut modules);
    let mut edges = BTreeSet::new();
    for (name, module) in &modules {
        let files = module.paths.iter().map(|path| resolve(&modules, name, path));
        edges.extend(files.filter(|to| *to != module.file).map(|to| (module.file.clone(), to.to_owned())));
    }
    edges
}

/// Returns the imports of a command by any file other than `cmd.rs` and the command's own files.
fn command_imports(src: &Path) -> Vec<String> {
    fn command(file: &str) -> Option<&str> {
        file.strip_prefix("cmd/")?.split(['/', '.']).next()
    }
    dependencies(src, "main.rs")
        .into_iter()
        .filter(|(from, to)| from != "cmd.rs" && command(to).is_some_and(|to| command(from) != Some(to)))
        .map(|(from, to)| format!("{from} -> {to}"))
        .collect()
}

/// Returns one cycle among the files of a crate, as `a.rs -> b.rs -> a.rs`.
fn find_cycle(src: &Path, root: &str) -> Option<String> {
    let dependencies = dependencies(src, root);
    let mut edges: BTreeSet<_> = dependencies.iter().map(|(from, to)| (from.as_str(), to.as_str())).collect();
    // A file that depends on nothing is in no cycle. Once all such files are gone, every edge leads into a cycle.
    for _ in &dependencies {
        let dependents: BTreeSet<_> = edges.iter().map(|(from, _)| *from).collect();
        edges.retain(|(_, to)| dependents.contains(to));
    }
    let mut file = edges.first()?.0;
    let next: BTreeMap<_, _> = edges.into_iter().collect();
    let mut visited = Vec::new();
    while !visited.contains(&file) {
        visited.push(file);
        file = next[file];
    }
    let cycle: Vec<_> = visited.into_iter().skip_while(|other| *other != file).chain([file]).collect();
    Some(cycle.join(" -> "))
}
