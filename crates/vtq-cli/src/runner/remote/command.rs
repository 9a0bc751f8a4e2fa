//! The command that starts a handler process.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;

use anyhow::Context as _;

use crate::report::MIGRATE_COMMAND;
use crate::runner::child;

/// A JSON object with the variables that differ for the handler processes. Null removes one. It is not an argument,
/// because `ps` shows those.
const ENVIRONMENT: &str = "VTQ_HANDLER_ENV";
/// A JSON array with the command of a stand-in: see `preload.rs`. Unlike a flag, it does not fail on an older program.
const STAND_IN: &str = "VTQ_STAND_IN";

/// The command of `--spawn`, with the environment that the application has started with.
#[derive(Debug, Clone)]
pub(crate) struct HandlerCommand {
    pub(super) program: OsString,
    arguments: Vec<OsString>,
    environment: BTreeMap<String, Option<String>>,
}

impl HandlerCommand {
    pub(crate) fn new(command: &[OsString]) -> anyhow::Result<Self> {
        let (program, arguments) = command.split_first().context("--spawn needs a program")?;
        // The parser's error may quote a secret.
        let environment = env::var(ENVIRONMENT)
            .map_or(Some(BTreeMap::new()), |text| serde_json::from_str(&text).ok())
            .with_context(|| format!("{ENVIRONMENT} must be a JSON object of strings and nulls"))?;
        Ok(Self { program: program.clone(), arguments: arguments.to_vec(), environment })
    }

    /// Returns the command of a stand-in, with the same environment, if the package has named one.
    pub(super) fn stand_in(&self) -> anyhow::Result<Option<Self>> {
        let Ok(text) = env::var(STAND_IN) else { return Ok(None) };
        let words: Vec<String> = serde_json::from_str(&text).unwrap_or_default();
        let (program, arguments) = words.split_first().with_context(|| {
            format!("{STAND_IN} is {text:?}, but must be a JSON array with a program and its arguments")
        })?;
        let arguments = arguments.iter().map(OsString::from).collect();
        Ok(Some(Self { program: program.into(), arguments, environment: self.environment.clone() }))
    }

    pub(crate) fn build(&self) -> tokio::process::Command {
        let mut command = child::command(&self.program);
        for (name, value) in &self.environment {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command
            .env_remove(ENVIRONMENT)
            .env_remove(STAND_IN)
            .env_remove(MIGRATE_COMMAND)
            .args(&self.arguments);
        command
    }
}
