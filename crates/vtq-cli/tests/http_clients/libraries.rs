//! Programs that use other people's libraries. They are in `tests/api`, and exit with 0 if every check holds.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use tempfile::TempDir;
use vtq_tests::code_blocks;

use crate::MANUAL;
use crate::nginx::Proxy;

/// A directory with the programs and their libraries, and a server.
struct Project {
    proxy: Proxy,
    directory: TempDir,
    clients: PathBuf,
}

impl Project {
    async fn new(network: u8, program: &str) -> Self {
        let clients = PathBuf::from(env::var_os("VTQ_CLIENTS").expect("run this test with tests/api/run"));
        let directory = tempfile::tempdir().unwrap();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/api").join(program);
        fs::copy(source, directory.path().join(program)).unwrap();
        std::os::unix::fs::symlink(
            clients.join("api-node/node_modules"),
            directory.path().join("node_modules"),
        )
        .unwrap();
        Self { proxy: Proxy::start(network).await, directory, clients }
    }

    fn run(&self, script: &str) {
        let path = format!(
            "{}/api-python/bin:node_modules/.bin:{}",
            self.clients.display(),
            env::var("PATH").unwrap()
        );
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(&self.directory)
            .env_clear()
            .envs([("PATH", &path), ("API", &self.proxy.api), ("TOKEN", &self.proxy.token)])
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }
}

const COMPILE: &str = "tsc --strict --skipLibCheck --module nodenext --target es2022 --types node";

#[tokio::test]
async fn github_and_stripe_libraries_verify_signatures_of_delivered_webhooks() {
    let project = Project::new(48, "signatures.mts").await;
    fs::write(project.directory.path().join("manual.mjs"), code_blocks(MANUAL, "js").concat()).unwrap();

    project.run(&format!("{COMPILE} --allowJs --outDir out signatures.mts; node out/signatures.mjs"));
}

#[tokio::test]
async fn generated_typescript_client_compiles_and_works() {
    let project = Project::new(49, "generated.mts").await;

    project.run(&format!(
        "curl -fsS -o api.json $API/openapi.json; openapi-typescript api.json -o schema.mts; {COMPILE} generated.mts; node generated.mjs"
    ));
}

#[tokio::test]
async fn generated_python_client_works() {
    let project = Project::new(50, "generated.py").await;

    project.run(
        "curl -fsS -o api.json $API/openapi.json
        openapi-python-client generate --path api.json --meta none --output-path vtq_client --fail-on-warning
        python generated.py",
    );
}
