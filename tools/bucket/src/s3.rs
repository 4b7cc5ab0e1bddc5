//! Configures the S3 client from the `AWS_…` environment variables and the AWS profile.

use super::error::{Error, ErrorKind};
use super::profile::{CredentialProcess, Environment, Profile, environment};
use super::wait::{BeginWait, ReportingConnector};
use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use reqwest::Url;
use std::sync::Arc;

/// The request timeout, unless `AWS_TIMEOUT` overrides it. On a 0.5 MB/s link, transferring all
/// files in flight takes about four minutes.
pub(super) const REQUEST_TIMEOUT: &str = "15m";
/// The hint that is shown when no credentials are found.
pub(super) const CREDENTIALS_HINT: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or select \
                                           a profile with AWS_PROFILE";

/// Returns a client for the bucket, without sending a request.
pub(super) fn open(bucket: &str, begin_wait: BeginWait) -> Result<AmazonS3, Error> {
    let builder = configure(&environment())?.with_bucket_name(bucket);
    build(builder.with_http_connector(ReportingConnector { begin_wait }))
}

/// Builds a client. An unencrypted endpoint also works on a machine without root certificates.
pub(super) fn build(builder: AmazonS3Builder) -> Result<AmazonS3, Error> {
    client::prepare_tls();
    let mut store = builder.clone().build();
    if store.is_err()
        && let Err(reason) = client::check_root_certificates()
    {
        if endpoint(&builder)?.is_none_or(|url| url.scheme() != "http") {
            return Err(Error::new(ErrorKind::Other, reason));
        }
        store =
            builder.with_config(Key::Client(ClientConfigKey::NoSystemCertificates), "true").build();
    }
    store.map_err(|error| Error::new(ErrorKind::Other, error.to_string()))
}

/// Reads the endpoint, the region and the credentials.
pub(super) fn configure(env: &Environment) -> Result<AmazonS3Builder, Error> {
    // Some S3-compatible services do not support bulk deletes.
    let mut builder = AmazonS3Builder::new()
        .with_disable_bulk_delete(true)
        .with_config(Key::Client(ClientConfigKey::Timeout), REQUEST_TIMEOUT);
    for (name, value) in env.iter().filter(|(name, _)| name.starts_with("AWS_")) {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    let has_keys =
        env.contains_key("AWS_ACCESS_KEY_ID") || env.contains_key("AWS_SECRET_ACCESS_KEY");
    let profile = match Profile::read(env) {
        Err(_unused) if has_keys && !env.contains_key("AWS_PROFILE") => Profile::default(),
        profile => profile.map_err(|reason| Error::new(ErrorKind::Other, reason))?,
    };
    if let (None, Some(region)) = (builder.get_config_value(&Key::Region), profile.get("region")) {
        builder = builder.with_region(region);
    }
    if let (None, Some(url)) = (endpoint(&builder)?, profile.get("endpoint_url")) {
        builder = builder.with_endpoint(url);
    }
    let endpoint = endpoint(&builder)?;
    if let Some(url) = endpoint.as_ref().filter(|url| url.scheme() == "http")
        && !is_enabled(env, "AWS_ALLOW_HTTP")
    {
        let message =
            format!("the endpoint {} is not encrypted", url.origin().ascii_serialization());
        return Err(Error::new(ErrorKind::InvalidInput, message)
            .hint("use https://, or set AWS_ALLOW_HTTP=true"));
    }
    // AWS requires a checksum with Object Lock, and some other services reject its header.
    if is_aws(endpoint.as_ref()) && builder.get_config_value(&Key::Checksum).is_none() {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    if has_keys || is_enabled(env, "AWS_SKIP_SIGNATURE") {
        return Ok(builder);
    }
    with_credentials(builder, env, &profile, endpoint.as_ref())
}

/// Adds the profile's credentials. If it has none, `object_store` obtains those of the pod's,
/// container's or instance's IAM role.
fn with_credentials(
    builder: AmazonS3Builder,
    env: &Environment,
    profile: &Profile,
    endpoint: Option<&Url>,
) -> Result<AmazonS3Builder, Error> {
    let name = &profile.name;
    if let (Some(role), Some(token_file)) =
        (profile.get("role_arn"), profile.get("web_identity_token_file"))
    {
        let builder = builder.with_config(Key::RoleArn, role);
        return Ok(builder.with_config(Key::WebIdentityTokenFile, token_file));
    }
    if ["role_arn", "sso_session", "sso_start_url"].iter().any(|key| profile.get(key).is_some()) {
        let message = format!("AWS profile {name:?} assumes a role or uses single sign-on");
        return Err(Error::new(ErrorKind::Other, message).hint(format!(
            "use a second profile with `credential_process = aws configure export-credentials --profile {name}`"
        )));
    }
    if let (Some(id), Some(secret)) =
        (profile.get("aws_access_key_id"), profile.get("aws_secret_access_key"))
    {
        let builder = builder.with_access_key_id(id).with_secret_access_key(secret);
        return Ok(profile
            .get("aws_session_token")
            .into_iter()
            .fold(builder, AmazonS3Builder::with_token));
    }
    if let Some(command) = profile.get("credential_process") {
        return Ok(builder.with_credentials(Arc::new(CredentialProcess::new(command))));
    }
    let role_variables = [
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        "AWS_METADATA_ENDPOINT",
    ];
    // Fall back to the instance's role only on AWS, because no other service accepts its
    // credentials.
    if role_variables.iter().any(|name| env.contains_key(*name))
        || (is_aws(endpoint) && !is_enabled(env, "AWS_EC2_METADATA_DISABLED"))
    {
        return Ok(builder);
    }
    let message = format!("no S3 credentials in the environment or in AWS profile {name:?}");
    Err(Error::new(ErrorKind::Other, message).hint(CREDENTIALS_HINT))
}

fn is_aws(endpoint: Option<&Url>) -> bool {
    endpoint.is_none_or(|url| {
        let host = url.host_str().unwrap_or_default();
        [".amazonaws.com", ".amazonaws.com.cn"].iter().any(|suffix| host.ends_with(suffix))
    })
}

fn is_enabled(env: &Environment, name: &str) -> bool {
    let truthy = ["1", "true", "on", "yes", "y"];
    env.get(name).is_some_and(|value| truthy.contains(&value.to_ascii_lowercase().as_str()))
}

fn endpoint(builder: &AmazonS3Builder) -> Result<Option<Url>, Error> {
    let text =
        [Key::S3Endpoint, Key::Endpoint].iter().find_map(|key| builder.get_config_value(key));
    let parse = |text: String| {
        let url = Url::parse(&text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let message = format!("the S3 endpoint {text:?} does not begin with https:// or http://");
        url.ok_or_else(|| Error::new(ErrorKind::InvalidInput, message))
    };
    text.map(parse).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the error for an invalid configuration. No client is built, so no request is sent.
    fn config_error(variables: &[(&str, &str)]) -> Error {
        let env = variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        configure(&env.collect()).unwrap_err()
    }

    #[test]
    fn only_uploads_to_aws_have_a_checksum_by_default() {
        // No client is built, so no request is sent.
        let has_checksum = |endpoint: &str| {
            let variables = [("AWS_ACCESS_KEY_ID", "key"), ("AWS_ENDPOINT_URL", endpoint)];
            let env = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let builder = configure(&env.into_iter().collect()).unwrap();
            builder.get_config_value(&Key::Checksum).is_some()
        };
        assert!(has_checksum("https://s3.amazonaws.com") && !has_checksum("https://127.0.0.1:9"));
    }

    #[test]
    fn an_invalid_s3_configuration_error_suggests_a_fix() {
        let plain = "http://127.0.0.1:9000";
        let encrypted = "https://127.0.0.1:9000";
        let missing = config_error(&[("AWS_ENDPOINT_URL", encrypted)]);
        assert!(missing.message.contains("no S3 credentials"), "{missing:?}");
        assert!(missing.hint.unwrap().contains("AWS_PROFILE"));
        assert!(
            config_error(&[("AWS_ENDPOINT_URL", plain)]).hint.unwrap().contains("AWS_ALLOW_HTTP")
        );
        assert!(
            config_error(&[("AWS_ENDPOINT_URL", "localhost:9000")]).message.contains("https://")
        );
        let unknown = config_error(&[("AWS_ENDPOINT_URL", encrypted), ("AWS_PROFILE", "nope")]);
        assert!(unknown.message.contains("\"nope\""), "{unknown:?}");
    }
}
