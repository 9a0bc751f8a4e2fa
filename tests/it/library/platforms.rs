//! The platforms and Rust versions that the manual states.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const INSTALL_PAGE: &str = include_str!("../../../docs/manual/installation.md");

/// Returns the path and the text of every source file of these crates.
pub(super) fn sources(crates: &[&str]) -> Vec<(PathBuf, String)> {
    let mut pending: Vec<PathBuf> =
        crates.iter().map(|name| Path::new(ROOT).join(format!("crates/{name}/src"))).collect();
    let mut files = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            files.push((path, text));
        }
    }
    files
}

/// The gate has no Windows toolchain, so this looks for a `cfg` in the lines before each Unix-only name.
#[test]
fn unix_only_calls_of_the_library_are_guarded() {
    let mut found = 0;
    for (path, text) in
        sources(&["vtq", "vtq-connect"]).iter().filter(|(path, _)| !path.ends_with("signals/unix.rs"))
    {
        let lines: Vec<&str> = text.lines().collect();
        for (number, line) in lines.iter().enumerate() {
            if ["::unix::", "os::fd", "os::linux", ".host_path(", "UnixStream"]
                .iter()
                .any(|name| line.contains(name))
            {
                found += 1;
                let is_guard =
                    |line: &&str| line.contains("#[cfg(unix)]") || line.contains("#[cfg(target_os = ");
                assert!(
                    lines[number.saturating_sub(5)..number].iter().any(is_guard),
                    "{}: {line}",
                    path.display()
                );
            }
        }
    }
    assert!(found > 0);
}

fn cargo(arguments: &str) -> String {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output =
        Command::new(program).args(arguments.split(' ')).arg("--locked").current_dir(ROOT).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn documented_rust_versions_are_those_that_the_dependencies_need() {
    let metadata: Value = serde_json::from_str(&cargo("metadata --format-version 1")).unwrap();
    let needed = |selection: &str| {
        let tree = cargo(&format!("tree --edges normal,build --prefix none {selection}"));
        let used: HashSet<(&str, &str)> = tree
            .lines()
            .filter_map(|line| line.split(' ').next().zip(line.split(' ').nth(1)?.strip_prefix('v')))
            .collect();
        let minors = metadata["packages"].as_array().unwrap().iter().filter_map(|package| {
            used.get(&(package["name"].as_str()?, package["version"].as_str()?))?;
            package["rust_version"].as_str()?.split('.').nth(1)?.parse::<u32>().ok()
        });
        format!("1.{}", minors.max().unwrap())
    };

    let features = "vtq/sqlx-0_8,vtq/sqlx-0_9,vtq/opentelemetry-0_33";

    let statement = format!("Rust {} or newer", needed(&format!("-p vtq-cli -p vtq --features {features}")));

    assert!(INSTALL_PAGE.contains(&statement), "docs/manual/installation.md must state: {statement}");
}

/// Returns the features of the crates that an application gets, as `crate/feature`.
fn features(selection: &str) -> HashSet<String> {
    let tree = cargo(&format!("tree --edges normal --prefix none --format {{p}}|{{f}} {selection}"));
    let lines = tree.lines().filter_map(|line| Some((line.split(' ').next()?, line.split_once('|')?.1)));
    lines
        .flat_map(|(name, list)| list.split([',', ' ']).map(move |feature| format!("{name}/{feature}")))
        .collect()
}

/// Cargo gives every crate of a program the union of the features that any of them enables.
#[test]
fn libraries_change_no_shared_dependency() {
    let optional = "--features vtq/sqlx-0_8,vtq/sqlx-0_9,vtq/opentelemetry-0_33";
    let enabled = features(&format!("-p vtq -p vtq-web -p vtq-connect -p vtq-dev {optional}"));

    for (name, allowed) in [
        ("serde_json/", &["alloc", "default", "float_roundtrip", "raw_value", "std"][..]),
        ("rustls/", &["std"]),
        ("sqlx/", &["postgres", "sqlx-postgres"]),
    ] {
        let of_crate = enabled.iter().filter_map(|feature| feature.strip_prefix(name));
        let others: Vec<_> =
            of_crate.filter(|feature| !allowed.contains(feature) && *feature != "(*)").collect();
        assert!(
            others.is_empty() && enabled.contains(&format!("{name}{}", allowed[0])),
            "{name}: {others:?}"
        );
    }
    let is_harmful = |feature: &&String| {
        feature.contains("max_level") || ["tokio/test-util", "tracing/log-always"].contains(&feature.as_str())
    };
    assert_eq!(enabled.iter().find(is_harmful), None);
}

#[test]
fn only_the_program_has_p521() {
    let has_p521 = |selection| features(selection).contains("p521/ecdsa");

    assert!(has_p521("-p vtq-cli") && !has_p521("-p vtq --features ring"));
}
