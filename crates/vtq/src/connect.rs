//! The constructors of `Vtq`.

use std::env::{self, VarError};

use crate::client::{ConnectOptions, Vtq};
use crate::error::{Error, Result};

/// Connecting. [`ConnectOptions`] has further settings.
impl Vtq {
    /// Connects to the database that the environment names, as the `vtq` program does, and checks that it responds.
    ///
    /// It uses `DATABASE_URL`. libpq's variables, such as `PGHOST`, `PGPASSWORD` and `PGSSLMODE`, supply what the URL
    /// lacks, or everything if there is no URL.
    ///
    /// # Errors
    /// As [`ConnectOptions::from_url`] and [`ConnectOptions::connect`].
    pub async fn connect_from_env() -> Result<Self> {
        let options = match env::var("DATABASE_URL") {
            Ok(url) if !url.trim().is_empty() => ConnectOptions::from_url(&url)?,
            Ok(_) | Err(VarError::NotPresent) => ConnectOptions::from_env()?,
            Err(VarError::NotUnicode(_)) => return Err(Error::config("DATABASE_URL is not valid UTF-8")),
        };
        options.connect().await
    }

    /// Connects to the database at `url`, and checks that it responds.
    ///
    /// libpq's variables, such as `PGPASSWORD` and `PGSSLMODE`, supply what the URL lacks.
    ///
    /// # Errors
    /// As [`ConnectOptions::from_url`] and [`ConnectOptions::connect`].
    pub async fn connect(url: &str) -> Result<Self> {
        ConnectOptions::from_url(url)?.connect().await
    }
}
