//! libpq's environment variables, which only [`Options::with_env`](crate::Options::with_env) applies.
//!
//! <https://www.postgresql.org/docs/current/libpq-envars.html>

use super::Params;
use crate::error::{Error, Result};

/// Which variable gives which parameter.
const VARIABLES: [(&str, &str); 29] = [
    ("PGHOST", "host"),
    ("PGHOSTADDR", "hostaddr"),
    ("PGPORT", "port"),
    ("PGDATABASE", "dbname"),
    ("PGUSER", "user"),
    ("PGPASSWORD", "password"),
    ("PGPASSFILE", "passfile"),
    ("PGOPTIONS", "options"),
    ("PGAPPNAME", "application_name"),
    ("PGCONNECT_TIMEOUT", "connect_timeout"),
    ("PGTARGETSESSIONATTRS", "target_session_attrs"),
    ("PGLOADBALANCEHOSTS", "load_balance_hosts"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGSSLMODE", "sslmode"),
    ("PGSSLNEGOTIATION", "sslnegotiation"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLKEY", "sslkey"),
    ("PGSSLCERTMODE", "sslcertmode"),
    ("PGSSLCRL", "sslcrl"),
    ("PGSSLCRLDIR", "sslcrldir"),
    ("PGSSLSNI", "sslsni"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version"),
    ("PGSERVICE", "service"),
    ("PGSERVICEFILE", "servicefile"),
    ("PGREQUIREPEER", "requirepeer"),
    ("PGREQUIREAUTH", "require_auth"),
];

/// Reads the variables through `lookup`, which tests replace.
pub(crate) fn read(lookup: impl Fn(&str) -> Option<String>) -> Result<Params> {
    let mut params = Params::default();
    for (variable, name) in VARIABLES {
        let Some(value) = lookup(variable).filter(|value| !value.is_empty()) else { continue };
        params.set(name, value).map_err(|_| unsupported(variable))?;
    }
    // `PGREQUIRESSL=1` is the legacy form of `PGSSLMODE=require`, and applies only if `PGSSLMODE` is unset.
    if params.get("sslmode").is_none() && lookup("PGREQUIRESSL").is_some_and(|value| value.starts_with('1')) {
        params.set("sslmode", "require")?;
    }
    Ok(params)
}

fn unsupported(variable: &str) -> Error {
    Error::config(format!("environment variable {variable} is not supported: unset it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_pairs(pairs: &[(&str, &str)]) -> Result<Params> {
        read(|name| pairs.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn variables_become_parameters() {
        let params = read_pairs(&[("PGHOST", "a,b"), ("PGSSLMODE", "verify-ca"), ("PGUSER", "")]).unwrap();

        assert_eq!(params.get("host"), Some("a,b"));
        assert_eq!(params.get("sslmode"), Some("verify-ca"));
        assert_eq!(params.get("user"), None);
    }

    #[test]
    fn older_variable_requires_tls_where_the_mode_is_not_set() {
        for (pairs, expected) in [
            (&[("PGREQUIRESSL", "1")][..], Some("require")),
            (&[("PGREQUIRESSL", "0")], None),
            (&[("PGREQUIRESSL", "1"), ("PGSSLMODE", "disable")], Some("disable")),
        ] {
            assert_eq!(read_pairs(pairs).unwrap().get("sslmode"), expected, "{pairs:?}");
        }
    }

    #[test]
    fn unsupported_variables_are_rejected_by_name() {
        let error = read_pairs(&[("PGREQUIREAUTH", "x")]).err().unwrap();

        assert_eq!(error.to_string(), "environment variable PGREQUIREAUTH is not supported: unset it");
        assert!(read_pairs(&[("PGREQUIREAUTH", "")]).is_ok());
    }
}
