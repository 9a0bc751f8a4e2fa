//! TLS without a provider, with the application's, and with the one that the README enables.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::process::Command;

use vtq::{ErrorKind, Vtq};
use vtq_dev::{Cluster, StopMode};

/// Starts a server that accepts both plaintext and TLS, up to this version.
fn server(max_version: &str) -> Cluster {
    server_with_key(max_version, "rsa:2048")
}

fn server_with_key(max_version: &str, key: &str) -> Cluster {
    let mut cluster = Cluster::builder().fetch_if_missing().start().unwrap();
    let data = cluster.data_dir();
    let arguments = format!("req -x509 -newkey {key} -nodes -subj /CN=db -keyout server.key -out server.crt");
    let made = Command::new("openssl").args(arguments.split(' ')).current_dir(&data).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    for name in ["server.key", "server.crt"] {
        chown(data.join(name), Some(fs::metadata(&data).unwrap().uid()), None).unwrap();
    }
    let settings = format!("ssl = on\nssl_max_protocol_version = '{max_version}'\n");
    fs::write(data.join("postgresql.auto.conf"), settings).unwrap();
    cluster.restart(StopMode::Fast).unwrap();
    cluster
}

async fn connect(cluster: &Cluster, mode: &str) -> vtq::Result<Vtq> {
    Vtq::connect(&format!("{}?sslmode={mode}", cluster.url())).await
}

async fn assert_refused(cluster: &Cluster, feature: &str) {
    for mode in ["prefer", "require"] {
        let error = connect(cluster, mode).await.unwrap_err();

        assert!(
            error.kind() == ErrorKind::InvalidConfig && error.to_string().contains(feature),
            "{mode}: {error:?}"
        );
    }
    connect(cluster, "disable").await.unwrap();
}

#[cfg(not(feature = "own-tls"))]
#[tokio::test]
async fn missing_provider_is_named_and_never_leads_to_plaintext() {
    assert_refused(&server("TLSv1.3"), "feature `ring` or `aws-lc-rs`").await;
}

#[cfg(not(feature = "own-tls"))]
fn run_readme(cluster: &Cluster, mode: &str) -> std::process::Output {
    let program = std::env::var("README_PROGRAM").expect("tests/applications/check builds the program");
    Command::new(program).env("DATABASE_URL", cluster.url()).env("PGSSLMODE", mode).output().unwrap()
}

#[cfg(not(feature = "own-tls"))]
#[test]
fn program_of_the_readme_runs_its_job_over_tls() {
    let output = run_readme(&server("TLSv1.2"), "require");

    assert_eq!(String::from_utf8_lossy(&output.stdout), "Welcome, ann@example.com\n", "{output:?}");
}

#[cfg(not(feature = "own-tls"))]
#[test]
fn missing_p521_is_named_and_never_leads_to_plaintext() {
    let cluster = server_with_key("TLSv1.3", "ec -pkeyopt ec_paramgen_curve:secp521r1");

    for mode in ["prefer", "require"] {
        let output = run_readme(&cluster, mode);

        assert!(String::from_utf8_lossy(&output.stderr).contains("feature `p521`"), "{mode}: {output:?}");
    }
}

#[cfg(feature = "own-tls")]
#[tokio::test]
async fn missing_tls_1_2_is_named_and_never_leads_to_plaintext() {
    assert_refused(&server("TLSv1.2"), "feature `tls12`").await;
}

#[cfg(feature = "own-tls")]
#[tokio::test]
async fn provider_of_the_application_is_used_but_not_installed() {
    use std::sync::atomic::{AtomicBool, Ordering};

    use rustls::crypto::{CryptoProvider, GetRandomFailed, SecureRandom, aws_lc_rs};

    #[derive(Debug)]
    struct Observed(AtomicBool);
    static RANDOM: Observed = Observed(AtomicBool::new(false));

    impl SecureRandom for Observed {
        fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
            self.0.store(true, Ordering::SeqCst);
            aws_lc_rs::default_provider().secure_random.fill(bytes)
        }
    }
    let cluster = server("TLSv1.3");

    connect(&cluster, "require").await.unwrap();
    let own = CryptoProvider { secure_random: &RANDOM, ..aws_lc_rs::default_provider() };
    own.install_default().expect("vtq has not installed a provider");
    connect(&cluster, "require").await.unwrap();

    assert!(RANDOM.0.load(Ordering::SeqCst));
}
