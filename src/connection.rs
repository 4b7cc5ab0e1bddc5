//! Which cluster a command speaks to, and as whom: the flags, then their variables, then the context in use.

use super::context::{Context, Contexts};
use super::exit::Exit;
use super::failure::Failure;
use clap::Args;
use client::{Client, Security, address};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The cluster where nobody has said another one.
const SERVER: &str = "127.0.0.1:8080";

/// How a cluster is reached.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Everywhere")]
pub(super) struct Connection {
    /// Brokers of the cluster; any one is enough, the others are found through it [default: the context's, or 127.0.0.1:8080]
    #[arg(
        long,
        global = true,
        display_order = 900,
        env = "OTTLA_SERVER",
        value_name = "HOST:PORT"
    )]
    #[arg(value_delimiter = ',', value_parser = server_address)]
    pub(super) server: Vec<String>,
    /// Certificate of who vouches for the brokers: connections are encrypted then
    #[arg(long, global = true, display_order = 900, env = "OTTLA_CA", value_name = "PATH")]
    pub(super) ca: Option<PathBuf>,
    /// File with NAME:PASSWORD of the user to log in as, or NAME.crt with NAME.key beside it
    #[arg(
        long,
        global = true,
        display_order = 900,
        env = "OTTLA_CREDENTIALS",
        value_name = "PATH"
    )]
    pub(super) credentials: Option<PathBuf>,
    /// Cluster that `ottla context add` has noted, instead of the one in use
    #[arg(long, global = true, display_order = 900, env = "OTTLA_CONTEXT", value_name = "NAME")]
    context: Option<String>,
}

/// `host:port`, `https://host:port` or `http://host:port`, which also allows a password to go unencrypted.
fn server_address(text: &str) -> Result<String, String> {
    let bare = address(text)?;
    let scheme = text.trim_start().split_once("://").map(|(scheme, _)| scheme.to_lowercase());
    Ok(scheme.map_or(bare.clone(), |scheme| format!("{scheme}://{bare}")))
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|error| Failure::file(path, &error))
}

fn user(path: &Path) -> Result<(String, String), Failure> {
    let text = String::from_utf8(read(path)?).unwrap_or_default();
    Security::user_of(&text).ok_or_else(|| {
        let message = format!("{} is not one line NAME:PASSWORD", path.display());
        Failure::new(Exit::Usage, message)
    })
}

/// A certificate, and the key that lies beside it.
fn certificate(path: &Path) -> Result<Vec<u8>, Failure> {
    Ok([read(path)?, read(&path.with_extension("key"))?].join(&b'\n'))
}

/// A client of a cluster beside the one that a command speaks to: one that is noted, or that of a broker.
pub(super) fn named(name: &str, timeout: Duration) -> Result<Client, Failure> {
    let noted = match Contexts::read()?.named(name) {
        Ok(noted) => noted.clone(),
        Err(unknown) => {
            let server = name.split(',').map(server_address).collect::<Result<_, _>>();
            let server = server.map_err(|why| Failure {
                exit: Exit::Usage,
                ..unknown.and(Failure::new(Exit::Usage, why))
            })?;
            Context { server, ..Context::default() }
        }
    };
    let Context { server, ca, credentials } = noted;
    Connection { server, ca, credentials, context: None }.client(timeout)
}

impl Connection {
    /// With what the context has, where no flag says something else. Who names a server means that one, and no context.
    pub(super) fn resolved(&self) -> Result<Self, Failure> {
        let noted = match &self.context {
            Some(name) => Contexts::read()?.named(name)?.clone(),
            None if self.server.is_empty() => {
                Contexts::read()?.current().cloned().unwrap_or_default()
            }
            None => Context::default(),
        };
        let mut server = self.server.clone();
        if server.is_empty() {
            server = noted.server;
        }
        if server.is_empty() {
            server = vec![SERVER.to_owned()];
        }
        Ok(Self {
            server,
            ca: self.ca.clone().or(noted.ca),
            credentials: self.credentials.clone().or(noted.credentials),
            context: self.context.clone(),
        })
    }

    /// What the flags say, without any context.
    pub(super) fn given(&self) -> Context {
        let Self { server, ca, credentials, .. } = self.clone();
        Context { server, ca, credentials }
    }

    /// A client of that cluster.
    pub(super) fn client(&self, timeout: Duration) -> Result<Client, Failure> {
        let credentials = self.credentials.as_deref();
        let certified = credentials.filter(|path| path.extension().is_some_and(|it| it == "crt"));
        let security = Security {
            authority: self.ca.as_deref().map(read).transpose()?,
            user: credentials.filter(|_| certified.is_none()).map(user).transpose()?,
            certificate: certified.map(certificate).transpose()?,
        };
        Ok(Client::secured(&self.server, timeout, &security)?)
    }
}
