//! Selects the cluster and the credentials for a command. Flags take precedence over environment
//! variables, which take precedence over the current context.

use super::context::{Context, Contexts};
use super::demo;
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::{hint, probe, wait};
use client::{Client, Security, address};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The default broker address.
const DEFAULT_SERVER: &str = "127.0.0.1:8080";

/// The flags that specify how to connect to a cluster.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub struct ConnectionArgs {
    /// Broker addresses; one is enough to discover the others [default: the context's, or
    /// 127.0.0.1:8080]
    #[arg(
        long,
        global = true,
        display_order = 900,
        env = "OTTLA_SERVER",
        value_name = "HOST:PORT"
    )]
    #[arg(value_delimiter = ',', value_parser = server_address)]
    #[arg(aliases = ["brokers", "bootstrap-server", "bootstrap-servers", "broker-list"])]
    #[arg(short_alias = 'b')]
    pub server: Vec<String>,
    /// CA certificate for verifying the brokers; enables TLS
    #[arg(long, global = true, display_order = 900, env = "OTTLA_CA", value_name = "PATH")]
    pub(crate) ca: Option<PathBuf>,
    /// File that contains NAME:PASSWORD, or a client certificate NAME.crt with NAME.key in the same
    /// directory
    #[arg(
        long,
        global = true,
        display_order = 900,
        env = "OTTLA_CREDENTIALS",
        value_name = "PATH"
    )]
    pub credentials: Option<PathBuf>,
    /// Saved context to use instead of the current one; see `ottla context add`
    #[arg(long, global = true, display_order = 900, env = "OTTLA_CONTEXT", value_name = "NAME")]
    context: Option<String>,
}

/// Parses `host:port`, `https://host:port` or `http://host:port`. An explicit `http://` allows a
/// password to be sent unencrypted.
fn server_address(text: &str) -> Result<String, String> {
    let host_port = address(text)?;
    let scheme = text.trim_start().split_once("://").map(|(scheme, _)| scheme.to_lowercase());
    Ok(scheme.map_or(host_port.clone(), |scheme| format!("{scheme}://{host_port}")))
}

fn read_pem(path: &Path) -> Result<Vec<u8>, Failure> {
    protocol::text::read_pem(path)
        .map(String::into_bytes)
        .map_err(|error| Failure::file(path, &error))
}

fn read_user(path: &Path) -> Result<(String, String), Failure> {
    let bytes = protocol::text::read_bytes(path).map_err(|error| Failure::file(path, &error))?;
    let invalid = |cause: &str| {
        let message = format!("{} must contain one line NAME:PASSWORD{cause}", path.display());
        Failure::new(Exit::Usage, message)
    };
    let text =
        protocol::text::decode_secret(&bytes).map_err(|error| invalid(&format!(": {error}")))?;
    if text.trim_start().starts_with("-----BEGIN ") {
        return Err(invalid(", but it is in PEM format")
            .hint("name a client certificate NAME.crt, and put its key beside it as NAME.key"));
    }
    // A password may resemble any syntax, but no user name contains these characters.
    let name = text.split(':').next().unwrap_or_default();
    if name.contains(['=', '\n']) {
        return Err(invalid(", but it has settings or other text before the name"));
    }
    Security::parse_credentials(&text).ok_or_else(|| invalid(""))
}

/// Reads a certificate and the `.key` file of the same name, and concatenates them.
fn read_certificate(path: &Path) -> Result<Vec<u8>, Failure> {
    Ok([read_pem(path)?, read_pem(&path.with_extension("key"))?].join(&b'\n'))
}

/// Returns a client for a second cluster. `name` is a saved context or a comma-separated list of
/// broker addresses.
pub(crate) fn client_for(name: &str, timeout: Duration) -> Result<Client, Failure> {
    let saved = match Contexts::read()?.lookup(name) {
        Ok(saved) => saved.clone(),
        Err(unknown) => {
            let server = name.split(',').map(server_address).collect::<Result<_, _>>();
            let server = server.map_err(|reason| Failure {
                exit: Exit::Usage,
                ..unknown.and(Failure::new(Exit::Usage, reason))
            })?;
            Context { server, ..Context::default() }
        }
    };
    let Context { server, ca, credentials } = saved;
    ConnectionArgs { server, ca, credentials, context: None }.client(timeout)
}

impl ConnectionArgs {
    /// Returns settings that read no file, for a command that does not use the selected cluster.
    pub fn unused() -> Self {
        Self { server: vec![DEFAULT_SERVER.to_owned()], ca: None, credentials: None, context: None }
    }

    /// Returns these flags with missing values filled in from the context. An explicit `--server`
    /// disables the current context, but not one selected with `--context`.
    ///
    /// If the default address belongs to a running demo, its stable address is used instead.
    pub async fn resolved(&self) -> Result<Self, Failure> {
        let saved = match &self.context {
            Some(name) => Contexts::read()?.lookup(name)?.clone(),
            None if self.server.is_empty() => {
                Contexts::read()?.current().cloned().unwrap_or_default()
            }
            None => Context::default(),
        };
        let mut server = self.server.clone();
        if server.is_empty() {
            server = saved.server;
        }
        if server.is_empty() {
            let stable = demo::stable_address(DEFAULT_SERVER).await;
            server = vec![stable.unwrap_or_else(|| DEFAULT_SERVER.to_owned())];
        }
        Ok(Self {
            server,
            ca: self.ca.clone().or(saved.ca),
            credentials: self.credentials.clone().or(saved.credentials),
            context: self.context.clone(),
        })
    }

    /// Returns whether no flag, variable or context selects a cluster, so that the default address
    /// applies.
    pub fn is_default(&self) -> Result<bool, Failure> {
        Ok(self.server.is_empty()
            && self.context.is_none()
            && Contexts::read()?.current().is_none())
    }

    /// Creates the client for a command, and starts reporting what the command waits for.
    pub fn start(&self, timeout: Duration, output: &Output) -> Result<Client, Failure> {
        let client = self.client(timeout)?;
        wait::start(output.shows_done_as_text());
        Ok(wait::track(&client, "the cluster"))
    }

    /// Stops reporting waits, and adds the cause to an error that lacks it.
    pub async fn finish(client: &Client, result: Result<Exit, Failure>) -> Result<Exit, Failure> {
        let mut failure = match wait::finish(result) {
            Ok(exit) => return Ok(exit),
            Err(failure) => probe::explain(failure, client, "--server").await,
        };
        if failure.hint.as_deref() == Some(hint::NO_BROKER) {
            failure.hint = demo::fault_hint(client.bootstrap_servers()).await.or(failure.hint);
        }
        Err(failure)
    }

    /// Returns the values of the flags and their environment variables, ignoring any context.
    pub fn explicit_context(&self) -> Context {
        let Self { server, ca, credentials, .. } = self.clone();
        Context { server, ca, credentials }
    }

    /// Creates a client with these addresses and credentials.
    pub fn client(&self, timeout: Duration) -> Result<Client, Failure> {
        let credentials = self.credentials.as_deref();
        let cert_path = credentials.filter(|path| path.extension().is_some_and(|it| it == "crt"));
        let security = Security {
            authority: self.ca.as_deref().map(read_pem).transpose()?,
            user: credentials.filter(|_| cert_path.is_none()).map(read_user).transpose()?,
            certificate: cert_path.map(read_certificate).transpose()?,
        };
        Ok(Client::secured(&self.server, timeout, &security)?)
    }
}
