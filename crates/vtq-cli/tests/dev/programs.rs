//! Which installation of PostgreSQL a project and its commands get.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::{env, fs};

use crate::machine::{Machine, stderr_of, stdout_of};

/// Returns a directory whose programs only print this version.
fn installation(machine: &Machine, version: &str) -> PathBuf {
    let directory = machine.directory(version);
    // A file that this process had written could still be open in another test's child, and so fail to run.
    let script = r#"for name in initdb postgres pg_dump; do
        printf '#!/bin/sh\necho "(PostgreSQL) %s"\n' "$0" > $name; chmod 755 . $name; done"#;
    stdout_of(machine.command("sh").args(["-c", script, version]).current_dir(&directory));
    directory
}

#[test]
fn programs_match_the_version_of_the_data() {
    let machine = Machine::new();
    let _dev = machine.serve();
    let record = machine.storage().join("programs");
    let real = fs::read_to_string(&record).unwrap().trim().to_owned();
    let (older, newer) = (installation(&machine, "9.6"), installation(&machine, "99.0"));
    let with_first = |directory: &PathBuf, args: &[&str]| {
        let path = format!("{}:{real}:{}", directory.display(), env::var("PATH").unwrap());
        stdout_of(machine.dev(args).env("PATH", path).env_remove("VTQ_PG_BIN"))
    };

    assert!(with_first(&older, &["--", "pg_dump", "postgres"]).contains("dump complete"));
    assert_eq!(with_first(&older, &["--", "initdb"]), "(PostgreSQL) 9.6");

    fs::write(&record, "/moved").unwrap();
    assert_eq!(with_first(&newer, &["--", "pg_dump"]), "(PostgreSQL) 99.0");
    let error = stderr_of(machine.psql("SELECT 1").env("VTQ_PG_BIN", &newer), 2);
    assert!(error.contains(&format!("unset VTQ_PG_BIN, or set it to {real}")), "{error}");

    symlink(&real, machine.directory("my shop").join("pg")).unwrap();
    assert_eq!(stdout_of(machine.psql("SELECT 1").env("VTQ_PG_BIN", "./pg")), "1");
}
