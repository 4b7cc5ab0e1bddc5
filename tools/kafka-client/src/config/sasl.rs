//! Reads the SASL settings. A property takes precedence over the JAAS option with the same meaning,
//! as in Kafka 4.

use super::properties::{Properties, Setting};
use super::{jaas, tls};
use crate::Error;
use crate::sasl::oauth::{ClientCredentials, TokenSource};
use crate::sasl::scram::Hash;
use crate::sasl::{Login, Mechanism};
use reqwest::Url;

const MECHANISM_HINT: &str = "set sasl.mechanism to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or \
                              OAUTHBEARER, or use a listener that accepts client certificates";
const GRANT_HINT: &str = "OAUTHBEARER needs a token endpoint, a client id and a client secret; \
                          only the client credentials grant is supported";

pub(super) fn read(
    properties: &Properties,
    warnings: &mut Vec<String>,
) -> Result<Mechanism, Error> {
    let mechanism = properties.get(&["sasl.mechanism", "sasl.mechanisms"])?.ok_or_else(|| {
        Error::config("sasl.mechanism is not set, and its default, GSSAPI, is not supported")
            .with_hint(MECHANISM_HINT)
    })?;
    let settings = Settings::new(properties)?;
    let refuse = |predicate: &str| Err(mechanism.error(predicate).with_hint(MECHANISM_HINT));
    match mechanism.value.to_ascii_uppercase().as_str() {
        "PLAIN" => Ok(Mechanism::Plain(settings.login()?)),
        "SCRAM-SHA-256" => Ok(Mechanism::Scram(Hash::Sha256, settings.login()?)),
        "SCRAM-SHA-512" => Ok(Mechanism::Scram(Hash::Sha512, settings.login()?)),
        "OAUTHBEARER" => Ok(Mechanism::OAuth(settings.token_source(warnings)?.into())),
        "GSSAPI" => refuse("is GSSAPI (Kerberos), which is not supported"),
        "AWS_MSK_IAM" => refuse("is AWS_MSK_IAM, which is not supported"),
        _ => refuse("is not a known mechanism"),
    }
}

/// The properties, together with the options in `sasl.jaas.config`.
struct Settings<'a> {
    properties: &'a Properties,
    options: jaas::Options,
    options_line: usize,
}

impl<'a> Settings<'a> {
    fn new(properties: &'a Properties) -> Result<Self, Error> {
        let Some(setting) = properties.get(&["sasl.jaas.config"])? else {
            return Ok(Self { properties, options: jaas::Options::new(), options_line: 0 });
        };
        let options = jaas::parse(&setting.value).ok_or_else(|| {
            setting.error("is malformed").with_hint(
                "write it as `<login module> required name=\"value\" ...;`, and end each of its \
                 lines except the last with a backslash",
            )
        })?;
        Ok(Self { properties, options, options_line: setting.line })
    }

    fn get(&self, keys: &[&'static str], option: &'static str) -> Result<Option<Setting>, Error> {
        Ok(self.properties.get(keys)?.or_else(|| {
            let value = self.options.get(option).filter(|value| !value.is_empty())?.clone();
            Some(Setting { key: option, line: self.options_line, value })
        }))
    }

    fn require(&self, keys: &[&'static str], option: &'static str) -> Result<String, Error> {
        let setting = self.get(keys, option)?.ok_or_else(|| {
            let keys = keys.join(" or ");
            Error::config(format!("the SASL {option} is missing"))
                .with_hint(format!("add {option}=\"...\" to sasl.jaas.config, or set {keys}"))
        })?;
        if setting.value.contains('\0') {
            return Err(setting.error("contains a NUL character"));
        }
        Ok(setting.value)
    }

    fn login(&self) -> Result<Login, Error> {
        let token_auth = self.options.get("tokenauth");
        Ok(Login {
            username: self.require(&["sasl.username"], "username")?,
            password: self.require(&["sasl.password"], "password")?,
            is_delegation_token: token_auth.is_some_and(|value| value.eq_ignore_ascii_case("true")),
        })
    }

    fn token_source(&self, warnings: &mut Vec<String>) -> Result<TokenSource, Error> {
        self.check_grant(warnings)?;
        let endpoint = self.endpoint()?;
        if endpoint.scheme() == "http" {
            warnings
                .push("the OAuth token endpoint uses HTTP, so its traffic is not encrypted".into());
        }
        let mut id = self.require(
            &["sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"],
            "clientId",
        )?;
        let mut secret = self.require(
            &[
                "sasl.oauthbearer.client.credentials.client.secret",
                "sasl.oauthbearer.client.secret",
            ],
            "clientSecret",
        )?;
        // RFC 6749 §2.3.1 requires this encoding, but Kafka's clients omit it by default.
        if self.properties.flag("sasl.oauthbearer.header.urlencode")? == Some(true) {
            id = form_urlencoded::byte_serialize(id.as_bytes()).collect();
            secret = form_urlencoded::byte_serialize(secret.as_bytes()).collect();
        }
        let scope = self.get(&["sasl.oauthbearer.scope"], "scope")?.map(|setting| setting.value);
        let extensions = self.extensions()?;
        let store = self.get(&["https.ca.location"], "ssl.truststore.location")?;
        let store = store.or(self.get(&["https.ca.pem"], "ssl.truststore.certificates")?);
        let tls = crate::tls::client_config(tls::trust(store)?, true, None)?;
        TokenSource::new(ClientCredentials { endpoint, id, secret, scope, extensions }, tls)
    }

    /// Checks the settings that select another way to get a token.
    fn check_grant(&self, warnings: &mut Vec<String>) -> Result<(), Error> {
        if let Some(grant) = self.properties.get(&["sasl.oauthbearer.grant.type"])?
            && grant.value != "client_credentials"
        {
            return Err(grant.error("must be client_credentials"));
        }
        for (key, expected) in [
            ("sasl.oauthbearer.method", "oidc"),
            ("sasl.login.callback.handler.class", "OAuthBearerLoginCallbackHandler"),
            ("sasl.oauthbearer.jwt.retriever.class", "ClientCredentialsJwtRetriever"),
        ] {
            let Some(setting) = self.properties.get(&[key])? else { continue };
            if setting.value.starts_with("software.amazon.msk.") {
                let error = setting.error("selects AWS IAM, which is not supported");
                return Err(error.with_hint("use a listener with SCRAM or client certificates"));
            }
            let name = setting.value.rsplit('.').next().unwrap_or_default();
            if !name.eq_ignore_ascii_case(expected) {
                warnings
                    .push(format!("{setting} is ignored; the client credentials grant is used"));
            }
        }
        Ok(())
    }

    fn endpoint(&self) -> Result<Url, Error> {
        const KEY: &str = "sasl.oauthbearer.token.endpoint.url";
        let missing = || Error::config(format!("{KEY} is not set")).with_hint(GRANT_HINT);
        let setting = self.properties.get(&[KEY])?.ok_or_else(missing)?;
        Url::parse(&setting.value)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"))
            .ok_or_else(|| setting.error("is not an HTTP or HTTPS URL").with_hint(GRANT_HINT))
    }

    fn extensions(&self) -> Result<Vec<String>, Error> {
        let pairs: Vec<String> = match self.properties.get(&["sasl.oauthbearer.extensions"])? {
            Some(list) => list.value.split_terminator(',').map(|pair| pair.trim().into()).collect(),
            None => (self.options.iter())
                .filter_map(|(name, value)| Some((name.strip_prefix("extension_")?, value)))
                .map(|(name, value)| format!("{name}={value}"))
                .collect(),
        };
        if !pairs.iter().all(|pair| is_valid_extension(pair)) {
            return Err(Error::config("an OAUTHBEARER extension is malformed").with_hint(
                "write name=value, with a name of letters other than `auth` and an ASCII value",
            ));
        }
        Ok(pairs)
    }
}

/// Returns whether `pair` follows the grammar of RFC 7628 §3.1.
fn is_valid_extension(pair: &str) -> bool {
    pair.split_once('=').is_some_and(|(name, value)| {
        !matches!(name, "" | "auth")
            && name.bytes().all(|byte| byte.is_ascii_alphabetic())
            && value.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t' | b'\r' | b'\n'))
    })
}
