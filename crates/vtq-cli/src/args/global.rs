//! The global options.

use std::convert::identity;
use std::sync::Once;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgAction, ArgMatches, ValueEnum};
use vtq::{ConnectOptions, Vtq};

use super::secret::Secret;
use crate::development;
use crate::environment::is_set;

/// The hint for an operation that does not support shards.
pub(crate) const CHOOSE_ONE: &str = "choose one, for example with --shard 0";

/// The hint for a failed connection to libpq's default server.
pub(crate) const NO_DATABASE: &str = "no database was specified: set DATABASE_URL, or use --database-url. `vtq dev` starts one for development";

/// The options that every command accepts.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// The database, as a libpq URL or keyword string
    ///
    /// Other clients' URLs and Keyword=value; lists are also accepted. Their client-specific parameters are ignored.
    ///
    /// Missing parameters come from libpq's environment variables, such as PGHOST, PGPORT, PGUSER, PGPASSWORD, PGDATABASE
    /// and PGSSLMODE. The password can also come from PGPASSFILE or ~/.pgpass. A password on the command line is visible in
    /// `ps`, so prefer DATABASE_URL, PGPASSWORD or ~/.pgpass.
    #[arg(long, global = true, env = "DATABASE_URL", hide_env_values = true, value_name = "URL")]
    database_url: Option<Secret>,
    /// The URLs of all shards, separated by spaces
    ///
    /// Always list them in the same order. See `vtq help shards`. They override DATABASE_URL, and --database-url overrides
    /// VTQ_SHARD_URLS.
    #[arg(long, global = true, env = "VTQ_SHARD_URLS", hide_env_values = true, value_name = "URLS")]
    shard_urls: Option<Secret>,
    /// Use only this shard of --shard-urls, counted from 0
    #[arg(long, global = true, value_name = "NUMBER")]
    shard: Option<usize>,
    /// Print JSON
    ///
    /// The output is one object, or one array for a list. The key of a duration includes its unit, and timestamps are RFC 3339.
    /// Numbers in payloads keep all their digits, but 1e2 is printed as 100. See `vtq help send` for how `jsonb` normalizes
    /// payloads.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Show every column, exact times and the full text
    ///
    /// By default, a table on a terminal omits what does not fit, and equal findings are grouped.
    #[arg(long, global = true)]
    pub(crate) wide: bool,
    /// Print only results, without notices or progress
    #[arg(long, short, global = true)]
    pub(crate) quiet: bool,
    /// Log to standard error; -vv and -vvv log more
    ///
    /// By default, only warnings and errors are logged. RUST_LOG overrides this option. Payloads are never logged.
    /// The worker of `vtq start` has its own log, which ignores RUST_LOG. There, -v adds every attempt.
    #[arg(long, short, global = true, action = ArgAction::Count)]
    pub(crate) verbose: u8,
    /// When to use color
    ///
    /// `auto`: on a terminal, unless NO_COLOR is set or TERM is `dumb`.
    #[arg(long, global = true, value_enum, default_value_t = Color::Auto, value_name = "WHEN")]
    pub(crate) color: Color,
    /// The name of the command.
    #[arg(skip)]
    pub(crate) command: String,
    /// Whether the command line names the database, and not the environment.
    #[arg(skip)]
    pub(crate) is_database_typed: bool,
}

/// When to use color.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Color {
    /// On a terminal.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

impl Global {
    /// Chooses between the options that name databases, and rejects conflicts.
    pub(super) fn choose_databases(&mut self, matches: &ArgMatches) -> Result<(), String> {
        let is_typed = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
        self.command = matches.subcommand_name().unwrap_or_default().to_owned();
        self.is_database_typed = is_typed("database_url") || is_typed("shard_urls");
        if self.command == "dev" {
            if ["database_url", "shard_urls", "shard"].into_iter().any(is_typed) {
                return Err(
                    "vtq dev runs its own database: omit --database-url, --shard-urls and --shard".into()
                );
            }
            return Ok(());
        }
        if is_typed("database_url") {
            if is_typed("shard_urls") {
                return Err("--database-url and --shard-urls exclude each other".into());
            }
            self.shard_urls = None;
        }
        let urls = self.shard_urls();
        if let Some(position) =
            urls.iter().position(|url| !url.contains("://") || url.contains(",postgres://"))
        {
            return Err(format!(
                "shard {position} of --shard-urls is not one URL: use postgres://... for each shard, separated by spaces"
            ));
        }
        match (self.shard, urls.len()) {
            (Some(_), 0) => Err("--shard requires --shard-urls or VTQ_SHARD_URLS".into()),
            (Some(position), count) if position >= count => {
                Err(format!("--shard {position} is not allowed: it must be from 0 to {}", count - 1))
            }
            _ => Ok(()),
        }
    }

    /// Returns a warning if the environment has replaced the database that `vtq dev` gave to this process.
    pub(crate) fn development_warning(&self) -> Option<String> {
        if self.is_database_typed || ["dev", "completions", "health"].contains(&self.command.as_str()) {
            return None;
        }
        let (source, options) = match self.shard_urls().first() {
            Some(url) => ("VTQ_SHARD_URLS", ConnectOptions::from_url(url)),
            None if self.has_database_url() => ("DATABASE_URL", self.only_database()),
            None => ("PGHOST or PGPORT", self.only_database()),
        };
        let other = options.ok().filter(development::is_bypassed_by)?.redacted();
        Some(format!(
            "warning: {source} names {other}, and not the server of `vtq dev`. If your shell's startup file sets \
             it, use `vtq dev -- bash --norc`"
        ))
    }

    pub(crate) fn shard_urls(&self) -> Vec<&str> {
        self.shard_urls.iter().flat_map(|urls| super::list::urls(urls.as_str())).collect()
    }

    /// Tells whether the command is meant for all databases of a list.
    pub(crate) fn has_shards(&self) -> bool {
        self.shard.is_none() && !self.shard_urls().is_empty()
    }

    /// Returns the connection options of the single database. Missing parameters come from libpq's variables.
    pub(crate) fn options(&self) -> anyhow::Result<ConnectOptions> {
        anyhow::ensure!(!self.has_shards(), "this works on one shard at a time: {CHOOSE_ONE}");
        Ok(self.only_database()?)
    }

    fn only_database(&self) -> vtq::Result<ConnectOptions> {
        match (self.shard, &self.database_url) {
            (Some(position), _) => ConnectOptions::from_url(self.shard_urls()[position]),
            (None, Some(url)) if self.has_database_url() => ConnectOptions::from_url(url.as_str()),
            _ => ConnectOptions::from_env(),
        }
    }

    /// Creates the handle for the database or all shards, without connecting. `adjust` changes the options of each.
    pub(crate) fn lazy(&self, adjust: fn(ConnectOptions) -> ConnectOptions) -> vtq::Result<Vtq> {
        if !self.has_shards() {
            return adjust(self.only_database()?).lazy();
        }
        let shard = |url| adjust(ConnectOptions::from_url(url)?).lazy();
        Vtq::sharded(self.shard_urls().into_iter().map(shard).collect::<vtq::Result<Vec<_>>>()?)
    }

    /// Creates the handle for a long-running command, which must start even while the database is down.
    pub(crate) fn lazy_for_service(&self) -> vtq::Result<Vtq> {
        if self.shard_urls().is_empty() {
            // The check uses a separate handle, so that its connection is closed afterwards.
            let vtq = self.lazy(identity)?;
            let is_default = !self.names_a_database();
            let options = self.only_database()?;
            let storage = development::storage_of(&options);
            tokio::spawn(async move {
                if is_default && vtq.ping().await.is_err() {
                    tracing::warn!("cannot connect, and {NO_DATABASE}");
                } else if let Some(storage) = storage
                    && let Err(error) = vtq.ping().await
                    && let Some(hint) = development::hint(&storage, &error)
                {
                    tracing::warn!("cannot connect: {hint}");
                }
                warn_of_other_shards(&vtq).await;
            });
        }
        self.lazy(identity)
    }

    /// Pings a single database. Shards are not pinged, because a command may succeed while one is down.
    async fn checked(&self, vtq: Vtq) -> vtq::Result<Vtq> {
        if !self.has_shards() {
            vtq.ping().await?;
        }
        if self.shard_urls().is_empty() {
            warn_of_other_shards(&vtq).await;
        }
        Ok(vtq)
    }

    /// Tells whether the option or the variable names a database. An empty value does not count.
    pub(crate) fn has_database_url(&self) -> bool {
        self.database_url.as_ref().is_some_and(|url| !url.as_str().trim().is_empty())
    }

    /// Tells whether a server was named, by option or in the environment.
    pub(crate) fn names_a_database(&self) -> bool {
        self.has_database_url() || !self.shard_urls().is_empty() || is_set("PGHOST") || is_set("PGHOSTADDR")
    }

    /// Connects, and checks that the database responds.
    pub(crate) async fn connect(&self) -> vtq::Result<Vtq> {
        self.checked(self.lazy(identity)?).await
    }

    /// Connects with a longer timeout, for exact counts and table changes.
    pub(crate) async fn connect_for_slow_statements(&self) -> vtq::Result<Vtq> {
        self.checked(self.lazy(|options| options.statement_limit(Duration::from_secs(600)))?).await
    }
}

/// Warns once if the database is one of several shards, because the command then sees only a part of each queue.
async fn warn_of_other_shards(vtq: &Vtq) {
    static ONCE: Once = Once::new();
    if let Ok(Some((shard, count @ 2.., _))) = vtq.which_shard().await {
        ONCE.call_once(|| {
                tracing::warn!("this database is shard {shard} of {count}, and the others are not included: list all in VTQ_SHARD_URLS");
        });
    }
}
