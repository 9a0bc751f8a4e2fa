//! PGMQ's clients for Python and Node, installed once by their own package managers.
//!
//! They lie in the folder of `VTQ_CLIENTS`, by default one in the temporary folder, and are used again.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The folder with the programs of a Python that has PGMQ's client, and Celery with its transport.
pub(crate) fn pgmq_python() -> &'static Path {
    // Two tests need it, and one installs it.
    static PROGRAMS: OnceLock<PathBuf> = OnceLock::new();
    PROGRAMS.get_or_init(|| {
        let packages = ["pgmq==1.1.4", "celery>=5.7,<6", "kombu-pgmq[pgmq]==0.2.0"];
        environment("pgmq-python", "celery, kombu.transport.pgmq, kombu_pgmq, pgmq", &packages)
            .parent()
            .unwrap()
            .to_owned()
    })
}

fn environment(name: &str, modules: &str, packages: &[&str]) -> PathBuf {
    let home = cache().join(name);
    let python = home.join("bin/python");
    let has_client = Command::new(&python).args(["-c", &format!("import {modules}")]).output();
    if !has_client.is_ok_and(|output| output.status.success()) {
        run("python3", [OsStr::new("-m"), "venv".as_ref(), "--clear".as_ref(), home.as_ref()]);
        run(&python, ["-m", "pip", "install", "--quiet"].iter().chain(packages));
    }
    python
}

/// A folder whose scripts find PGMQ's client.
pub(crate) fn pgmq_node() -> PathBuf {
    packages("pgmq-node", "pgmq-js", "pgmq-js@1.3.1")
}

fn packages(name: &str, module: &str, package: &str) -> PathBuf {
    let home = cache().join(name);
    if !home.join("node_modules").join(module).is_dir() {
        fs::create_dir_all(&home).unwrap();
        let words =
            ["install".as_ref(), "--silent".as_ref(), "--prefix".as_ref(), home.as_ref(), package.as_ref()];
        run::<&OsStr>("npm", words);
    }
    home
}

fn cache() -> PathBuf {
    env::var_os("VTQ_CLIENTS").map_or_else(|| env::temp_dir().join("vtq-clients"), PathBuf::from)
}

fn run<A: AsRef<OsStr>>(program: impl AsRef<Path>, arguments: impl IntoIterator<Item = A>) {
    let program = program.as_ref().display().to_string();
    let output = Command::new(&program).args(arguments).output().unwrap_or_else(|error| {
        panic!("{program}: {error}\nthis test needs python3 with venv, and Node.js 26 with npm")
    });
    assert!(
        output.status.success(),
        "{program}: {}\n{}{}\nthis test needs python3 with venv, and Node.js 26 with npm",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}
