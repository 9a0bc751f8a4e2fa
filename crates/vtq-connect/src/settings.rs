//! Parses and validates the parameters into the settings of a connection.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use tokio_postgres::config::ChannelBinding;

use super::host;
use super::login::Rejections;
use super::params::{Params, choice};
use super::primary::Servers;
use super::tls::{Connector, TlsSettings};
use crate::error::{Error, Result};

const DEFAULT_PORT: u16 = 5432;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(30);
const KEEPALIVES: Keepalives =
    Keepalives { idle: Duration::from_secs(30), interval: Duration::from_secs(10), retries: 3 };

/// Everything a connection attempt needs, checked.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) targets: Vec<Target>,
    /// Which of them is the primary.
    pub(crate) servers: Servers,
    /// The recent logins with `password` that the server rejected.
    pub(crate) rejections: Rejections,
    pub(crate) user: String,
    pub(crate) dbname: String,
    pub(crate) password: Option<Secret>,
    pub(crate) passfile: Option<PathBuf>,
    pub(crate) options: Option<Secret>,
    pub(crate) application_name: String,
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) keepalives: Option<Keepalives>,
    pub(crate) tcp_user_timeout: Option<Duration>,
    pub(crate) session: Session,
    pub(crate) is_balanced: bool,
    pub(crate) channel_binding: ChannelBinding,
    pub(crate) tls: TlsSettings,
}

/// One server to try.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) address: Address,
    pub(crate) port: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Address {
    /// The directory of a Unix socket; none: the usual ones.
    Unix(Option<PathBuf>),
    /// A host name or address, and the address to use instead of looking the name up.
    Tcp { host: Option<String>, addr: Option<IpAddr> },
}

/// A password, or a value that may contain one. `Debug` does not show it.
#[derive(derive_more::Debug, Clone, PartialEq, Eq)]
#[debug("***")]
pub(crate) struct Secret(pub(crate) String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Keepalives {
    pub(crate) idle: Duration,
    pub(crate) interval: Duration,
    pub(crate) retries: u32,
}

/// What a session must be (`target_session_attrs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Session {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

impl Settings {
    /// Checks every parameter; opens nothing.
    pub(crate) fn resolve(params: &Params) -> Result<Self> {
        refuse_what_cannot_be_done(params)?;
        refuse_passwords_elsewhere(params)?;
        let user = match params.get("user") {
            Some(user) => user.to_owned(),
            None => whoami::username().map_err(|e| {
                Error::config("no user is given, and the operating system user name is unknown")
                    .with_source(e)
            })?,
        };
        let targets = targets(params)?;
        if params.get("requirepeer").is_some() && targets.iter().any(Target::is_socket) {
            return Err(Error::config(
                "`requirepeer` is not supported: the owner of a Unix socket is not checked",
            ));
        }
        let name = params.get("application_name").or_else(|| params.get("fallback_application_name"));
        Ok(Self {
            servers: Servers::new(targets.len()),
            rejections: Rejections::default(),
            targets,
            dbname: params.get("dbname").unwrap_or(&user).to_owned(),
            user,
            password: params.get("password").map(|password| Secret(password.to_owned())),
            passfile: params.get("passfile").map(PathBuf::from),
            options: params.get("options").map(|options| Secret(options.to_owned())),
            application_name: name.unwrap_or("vtq").to_owned(),
            connect_timeout: limit(params, "connect_timeout", Duration::from_secs, CONNECT_TIMEOUT)?,
            keepalives: keepalives(params)?,
            tcp_user_timeout: limit(params, "tcp_user_timeout", Duration::from_millis, TCP_USER_TIMEOUT)?,
            session: session(params)?,
            is_balanced: choice(params, "load_balance_hosts", &[("disable", false), ("random", true)])?
                .unwrap_or(false),
            channel_binding: channel_binding(params)?,
            tls: TlsSettings::resolve(params)?,
        })
    }

    /// Whether connections are to go to whichever of several servers is the primary.
    pub(crate) fn follows_primary(&self) -> bool {
        self.session.is_for_writing() && self.targets.len() > 1
    }

    /// Reads the certificates and keys. Returns `None` if TLS is not used, as on a Unix socket.
    pub(crate) fn load_tls(&self) -> Result<Option<Connector>> {
        match self.targets.iter().all(Target::is_socket) {
            true => Ok(None),
            false => self.tls.load(),
        }
    }

    /// Describes the database as a URL with no password and no parameters.
    pub(crate) fn redacted(&self) -> String {
        let targets: Vec<String> = self.targets.iter().map(Target::to_string).collect();
        format!("postgres://{}@{}/{}", self.user, targets.join(","), self.dbname)
    }
}

impl Session {
    pub(crate) fn is_for_writing(self) -> bool {
        matches!(self, Self::ReadWrite | Self::Primary)
    }
}

impl Target {
    fn is_socket(&self) -> bool {
        matches!(self.address, Address::Unix(_))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            Address::Unix(None) => write!(f, "[local]:{}", self.port),
            Address::Unix(Some(folder)) => write!(f, "{}:{}", folder.display(), self.port),
            Address::Tcp { host: Some(host), .. } if host.contains(':') => {
                write!(f, "[{host}]:{}", self.port)
            }
            Address::Tcp { host: Some(host), .. } => write!(f, "{host}:{}", self.port),
            Address::Tcp { addr: Some(IpAddr::V6(addr)), .. } => write!(f, "[{addr}]:{}", self.port),
            Address::Tcp { addr: Some(addr), .. } => write!(f, "{addr}:{}", self.port),
            Address::Tcp { .. } => write!(f, "localhost:{}", self.port),
        }
    }
}

fn refuse_what_cannot_be_done(params: &Params) -> Result<()> {
    choice(params, "gssencmode", &[("disable", ()), ("allow", ()), ("prefer", ())])?;
    choice(params, "min_protocol_version", &[("3.0", ())])?;
    choice(params, "max_protocol_version", &[("3.0", ()), ("3.2", ()), ("latest", ())])?;
    choice(params, "replication", &[("off", ()), ("false", ()), ("no", ()), ("0", ())])?;
    Ok(())
}

/// Rejects a value that contains a password, as happens with a wrong separator. Values such as the user appear in logs.
fn refuse_passwords_elsewhere(params: &Params) -> Result<()> {
    for (name, value) in
        params.iter().filter(|(name, _)| !matches!(*name, "password" | "options" | "sslpassword"))
    {
        let squeezed: String =
            value.chars().filter(|c| !c.is_whitespace()).collect::<String>().to_ascii_lowercase();
        if ["password=", "passwd=", "pwd="].iter().any(|word| squeezed.contains(word)) {
            return Err(Error::config(format!(
                "`{name}` contains a password. In a URL, start the parameters with `?` and separate them \
                 with `&`. Otherwise separate them with spaces"
            )));
        }
        if value.contains("://") && value.contains('@') {
            return Err(Error::config(format!(
                "`{name}` is a complete URL, which belongs in DATABASE_URL or --database-url"
            )));
        }
    }
    match params.get("user").filter(|_| params.get("password").is_none()) {
        Some(user) if user.contains(':') => Err(Error::config(
            "the user name contains a colon, and there is no password. In a URL, do not escape the colon between them",
        )),
        _ => Ok(()),
    }
}

/// Pairs the lists `host`, `hostaddr` and `port` by position.
fn targets(params: &Params) -> Result<Vec<Target>> {
    let list = |name| {
        params.get(name).map(|text| text.split(',').map(str::trim).collect::<Vec<_>>()).unwrap_or_default()
    };
    let (hosts, addrs, ports) = (list("host"), list("hostaddr"), list("port"));
    let count = hosts.len().max(addrs.len()).max(1);
    if !hosts.is_empty() && !addrs.is_empty() && hosts.len() != addrs.len() {
        return Err(Error::config(format!(
            "`host` lists {} hosts and `hostaddr` {} addresses: they must pair up",
            hosts.len(),
            addrs.len()
        )));
    }
    if ports.len() > 1 && ports.len() != count {
        return Err(Error::config(format!(
            "`port` lists {} ports for {count} hosts: give one, or one each",
            ports.len()
        )));
    }
    (0..count)
        .map(|i| {
            let port = ports.get(i).or(ports.first().filter(|_| ports.len() == 1));
            let at = |list: &[&str]| list.get(i).map(|s| s.trim().to_owned()).filter(|s| !s.is_empty());
            Ok(Target { address: address(at(&hosts), at(&addrs))?, port: port_number(port.unwrap_or(&""))? })
        })
        .collect()
}

fn address(host: Option<String>, addr: Option<String>) -> Result<Address> {
    let addr = addr
        .map(|text| text.parse::<IpAddr>().map_err(|_| Error::config("`hostaddr` must be an IP address")))
        .transpose()?;
    if let Some(host) = &host {
        host::check(host)?;
    }
    match host {
        Some(host) if host.starts_with(['/', '@']) && addr.is_none() => Ok(Address::Unix(Some(host.into()))),
        None if addr.is_none() && cfg!(unix) => Ok(Address::Unix(None)),
        host => Ok(Address::Tcp { host, addr }),
    }
}

fn port_number(text: &str) -> Result<u16> {
    if text.trim().is_empty() {
        return Ok(DEFAULT_PORT);
    }
    let port = text.trim().parse::<u16>().ok().filter(|&port| port > 0);
    port.ok_or_else(|| Error::config("`port` must be a number from 1 to 65535"))
}

fn number<T: FromStr>(params: &Params, name: &'static str) -> Result<Option<T>> {
    let Some(text) = params.get(name) else { return Ok(None) };
    match text.trim().parse() {
        Ok(number) => Ok(Some(number)),
        Err(_) => Err(Error::config(format!("`{name}` must be a whole number"))),
    }
}

/// Reads a limit; zero and below mean none, as in libpq.
fn limit(
    params: &Params,
    name: &'static str,
    unit: fn(u64) -> Duration,
    default: Duration,
) -> Result<Option<Duration>> {
    match number::<i32>(params, name)? {
        None => Ok(Some(default)),
        Some(given) => Ok(u64::try_from(given).ok().filter(|&given| given > 0).map(unit)),
    }
}

/// Reads the keepalive parameters. Zero selects our default, because the system's is far longer than a visibility
/// timeout.
fn keepalives(params: &Params) -> Result<Option<Keepalives>> {
    let seconds = |name, default| {
        limit(params, name, Duration::from_secs, default).map(|given| given.unwrap_or(default))
    };
    let given = Keepalives {
        idle: seconds("keepalives_idle", KEEPALIVES.idle)?,
        interval: seconds("keepalives_interval", KEEPALIVES.interval)?,
        retries: number(params, "keepalives_count")?.filter(|&count| count > 0).unwrap_or(KEEPALIVES.retries),
    };
    let is_off = number::<i32>(params, "keepalives")? == Some(0);
    Ok((!is_off).then_some(given))
}

fn session(params: &Params) -> Result<Session> {
    let words = [
        ("any", Session::Any),
        ("read-write", Session::ReadWrite),
        ("read-only", Session::ReadOnly),
        ("primary", Session::Primary),
        ("standby", Session::Standby),
        ("prefer-standby", Session::PreferStandby),
    ];
    Ok(choice(params, "target_session_attrs", &words)?.unwrap_or(Session::Any))
}

fn channel_binding(params: &Params) -> Result<ChannelBinding> {
    let words = [
        ("disable", ChannelBinding::Disable),
        ("prefer", ChannelBinding::Prefer),
        ("require", ChannelBinding::Require),
    ];
    Ok(choice(params, "channel_binding", &words)?.unwrap_or(ChannelBinding::Prefer))
}
