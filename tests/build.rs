//! Extracts the manual's Rust examples, which `it/docs/examples.rs` compiles and runs.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

const EXTRACTOR: &str = "../docs/extract-rust";

fn main() {
    println!("cargo::rerun-if-changed={EXTRACTOR}");
    // The core tests have no examples, so a change to the manual must not rebuild them.
    if env::var_os("CARGO_FEATURE_ALL_TESTS").is_none() {
        return;
    }
    println!("cargo::rerun-if-changed=../docs/manual");

    let output = Command::new("bash").arg(EXTRACTOR).output().expect("bash can be started");
    assert!(output.status.success(), "{EXTRACTOR} has failed: {}", String::from_utf8_lossy(&output.stderr));
    let directory = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    fs::write(Path::new(&directory).join("programs.rs"), output.stdout).expect("OUT_DIR is writable");
}
