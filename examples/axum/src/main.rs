use anyhow::{Context, bail};
use axum_server::tls_rustls::RustlsConfig;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init();
    let [_, certificate, key] = &std::env::args().collect::<Vec<_>>()[..] else {
        bail!("usage: shop CERTIFICATE_FILE KEY_FILE");
    };
    let tls = RustlsConfig::from_pem_file(certificate, key).await.context("cannot load the certificate")?;
    let shop = shop::Shop::open(&std::env::var("DATABASE_URL").context("set DATABASE_URL")?).await?;
    let port = std::env::var("PORT").unwrap_or_else(|_| "8443".to_owned());
    shop.serve(std::net::TcpListener::bind(format!("127.0.0.1:{port}"))?, tls, vtq::shutdown_signal()).await
}
