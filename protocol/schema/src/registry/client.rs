//! The HTTP requests to a registry.
//!
//! The errors of a lookup reach whoever reads the topic, so they contain neither the registry's
//! address nor the text of its error responses. Redirects are not followed, so the credentials go
//! to the configured address only.

use crate::compile::{Format, check_size};
use crate::error::Error;
use crate::frame::SchemaId;
use crate::limits::{NAME_BYTES_MAX, SCHEMA_BYTES_MAX};
use crate::reference::Reference;
use reqwest::header::ACCEPT;
use reqwest::redirect::Policy;
use reqwest::{Certificate, StatusCode, Url};
use serde::Deserialize;
use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

/// The timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for fetching a schema with all its references.
const FETCH_TIMEOUT: Duration = Duration::from_secs(8);
/// The maximum size of a response, which holds the schema as an escaped string.
const RESPONSE_BYTES_MAX: usize = 2 * SCHEMA_BYTES_MAX;
const MEDIA_TYPES: &str = "application/vnd.schemaregistry.v1+json, application/json";

pub(super) struct Client {
    http: reqwest::Client,
    base: Url,
    /// The user name and the password.
    credentials: Option<(String, String)>,
}

/// The text of a schema and of everything that it references.
pub(super) struct Source {
    pub(super) format: Format,
    pub(super) text: String,
    /// Each reference comes after those that it depends on.
    pub(super) references: Vec<Reference>,
    /// The total size of the texts.
    pub(super) bytes: usize,
}

pub(super) enum FetchError {
    /// The registry responded without a usable schema.
    Rejected(Error),
    /// The registry did not respond.
    Unreachable(Error),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaResponse {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<ReferenceResponse>>,
}

#[derive(Deserialize)]
struct ReferenceResponse {
    name: String,
    subject: String,
    version: i32,
}

/// Checks the URL of a registry. The error does not repeat the URL, which may contain a password.
pub fn check_url(url: &str) -> Result<(), Error> {
    parse_url(url).map(drop)
}

fn parse_url(text: &str) -> Result<Url, Error> {
    let is_valid = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.query().is_none()
            && url.fragment().is_none()
    };
    let url = Url::parse(text).ok().filter(is_valid);
    let url = url.ok_or_else(|| Error::new("expected one URL, such as http://registry:8081"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(Error::new(
            "the URL must not contain a user or password; put USER:PASSWORD in the file of \
             --schema-registry-credentials",
        ));
    }
    Ok(url)
}

impl Client {
    pub(super) fn new(
        url: &str,
        credentials: Option<&Path>,
        ca: Option<&Path>,
    ) -> Result<Self, Error> {
        let base = parse_url(url)?;
        // Only a connect timeout is divided among the addresses of a name.
        let builder = reqwest::Client::builder()
            .connect_timeout(REQUEST_TIMEOUT)
            .timeout(REQUEST_TIMEOUT)
            .redirect(Policy::none());
        let builder = match ca {
            Some(path) => builder.tls_certs_only(read_certificates(path)?),
            // Plain HTTP must work on a machine without root certificates.
            None if base.scheme() == "http" => builder.tls_certs_only([]),
            None => builder,
        };
        let http = builder.build().map_err(|error| {
            let cause = root_cause(&error);
            Error::new(format_args!("cannot set up TLS: {cause}; check --schema-registry-ca"))
        })?;
        Ok(Self { http, base, credentials: credentials.map(read_credentials).transpose()? })
    }

    /// Fetches a schema and its references.
    pub(super) async fn fetch(&self, id: SchemaId) -> Result<Source, FetchError> {
        let fetched = tokio::time::timeout(FETCH_TIMEOUT, self.fetch_all(id)).await;
        fetched.unwrap_or_else(|_elapsed| Err(timed_out(FETCH_TIMEOUT)))
    }

    async fn fetch_all(&self, id: SchemaId) -> Result<Source, FetchError> {
        let kind = match id {
            SchemaId::Number(_) => "ids",
            SchemaId::Guid(_) => "guids",
        };
        let url = self.url(&["schemas", kind, &id.to_string()]);
        let root = self.get(url, &format!("schema {id}")).await?;
        let format = match root.schema_type.as_deref() {
            None | Some("AVRO") => Format::Avro,
            Some("PROTOBUF") => Format::Protobuf,
            Some("JSON") => Format::Json,
            Some(other) => {
                return Err(rejected(format!("the schema type {other:?} is not supported")));
            }
        };
        let bytes = root.schema.len();
        let mut source = Source { format, text: root.schema, references: Vec::new(), bytes };
        if format != Format::Json {
            self.fetch_references(root.references.unwrap_or_default(), &mut source).await?;
        }
        Ok(source)
    }

    /// Fetches the references depth first. Only the first reference of each name counts, as in
    /// Confluent's serializers: a later one may name another version of the same type.
    async fn fetch_references(
        &self,
        direct: Vec<ReferenceResponse>,
        source: &mut Source,
    ) -> Result<(), FetchError> {
        check_size(source.bytes, direct.len()).map_err(FetchError::Rejected)?;
        let mut seen = HashSet::new();
        // The schemas whose references are being fetched, starting with the root.
        let mut path = vec![(None, direct.into_iter())];
        while let Some((_, remaining)) = path.last_mut() {
            let Some(next) = remaining.next() else {
                source.references.extend(path.pop().and_then(|(complete, _)| complete));
                continue;
            };
            if !seen.insert(next.name.clone()) {
                continue;
            }
            let response = self.get_reference(&next).await?;
            let nested = response.references.unwrap_or_default();
            source.bytes += response.schema.len();
            check_size(source.bytes, seen.len().max(nested.len())).map_err(FetchError::Rejected)?;
            path.push((
                Some(Reference { name: next.name, text: response.schema }),
                nested.into_iter(),
            ));
        }
        Ok(())
    }

    async fn get_reference(
        &self,
        reference: &ReferenceResponse,
    ) -> Result<SchemaResponse, FetchError> {
        let ReferenceResponse { subject, version, .. } = reference;
        let version = if *version < 0 { "latest".to_owned() } else { version.to_string() };
        let mut url = self.url(&["subjects", subject, "versions", &version]);
        // Records outlive the soft deletion of their schemas.
        url.set_query(Some("deleted=true"));
        self.get(url, &format!("version {version} of the referenced subject {subject:?}")).await
    }

    fn url(&self, segments: &[&str]) -> Url {
        let mut url = self.base.clone();
        url.path_segments_mut().expect("an HTTP URL has a path").pop_if_empty().extend(segments);
        url
    }

    /// Requests one schema. `what` names it in errors.
    async fn get(&self, url: Url, what: &str) -> Result<SchemaResponse, FetchError> {
        let mut request = self.http.get(url).header(ACCEPT, MEDIA_TYPES);
        if let Some((user, password)) = &self.credentials {
            request = request.basic_auth(user, Some(password));
        }
        let mut response = request.send().await.map_err(unreachable)?;
        check_status(response.status(), what)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
            if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(rejected(format!(
                    "the registry's response for {what} exceeds the limit of {RESPONSE_BYTES_MAX} bytes"
                )));
            }
            body.extend_from_slice(&chunk);
        }
        let response: SchemaResponse = serde_json::from_slice(&body).map_err(|_invalid| {
            rejected(format!("the response for {what} is not a schema; check the registry's URL"))
        })?;
        let mut references = response.references.iter().flatten();
        if references.any(|it| it.name.len().max(it.subject.len()) > NAME_BYTES_MAX) {
            return Err(FetchError::Rejected(Error::name_too_long()));
        }
        Ok(response)
    }
}

fn check_status(status: StatusCode, what: &str) -> Result<(), FetchError> {
    let advice = match status {
        StatusCode::OK => return Ok(()),
        StatusCode::NOT_FOUND => return Err(rejected(format!("the registry has no {what}"))),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "; check --schema-registry-credentials",
        _ if status.is_redirection() => "; redirects are not followed, so configure the final URL",
        _ => "",
    };
    Err(rejected(format!("the registry responded with {status} for {what}{advice}")))
}

fn rejected(message: String) -> FetchError {
    FetchError::Rejected(Error::new(message))
}

fn timed_out(timeout: Duration) -> FetchError {
    FetchError::Unreachable(Error::new(format_args!(
        "the schema registry did not respond within {timeout:?}"
    )))
}

fn unreachable(error: reqwest::Error) -> FetchError {
    if error.is_timeout() {
        return timed_out(REQUEST_TIMEOUT);
    }
    let cause = root_cause(&error.without_url());
    let advice = if cause.contains("certificate") { "; check --schema-registry-ca" } else { "" };
    FetchError::Unreachable(Error::new(format_args!(
        "cannot reach the schema registry: {cause}{advice}"
    )))
}

fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

fn read_credentials(path: &Path) -> Result<(String, String), Error> {
    // The path is left out, because it may be the credentials themselves, given by mistake.
    let invalid = |reason: &str| Error::new(format_args!("the credentials file: {reason}"));
    let text = protocol::text::read(path).map_err(|error| invalid(&error.to_string()))?;
    let line = Some(text.trim_end_matches('\n')).filter(|line| !line.contains('\n'));
    let (user, password) = line
        .and_then(|line| line.split_once(':'))
        .ok_or_else(|| invalid("expected one line of the form USER:PASSWORD"))?;
    Ok((user.to_owned(), password.to_owned()))
}

fn read_certificates(path: &Path) -> Result<Vec<Certificate>, Error> {
    let invalid = |reason: &str| Error::new(format_args!("{}: {reason}", path.display()));
    let text = protocol::text::read(path).map_err(|error| invalid(&error.to_string()))?;
    let certificates = Certificate::from_pem_bundle(text.as_bytes()).ok();
    certificates
        .filter(|it| !it.is_empty())
        .ok_or_else(|| invalid("expected certificates in PEM format"))
}
