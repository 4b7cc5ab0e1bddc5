//! Reads a profile from the shared files of the AWS CLI: `~/.aws/credentials` and `~/.aws/config`.

use configparser::ini::Ini;
use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use tokio::process::Command;
use tokio::sync::Mutex;

/// Temporary credentials are renewed this long before they expire.
const RENEWAL_MARGIN: SignedDuration = SignedDuration::from_mins(2);

/// Environment variables by name, excluding those with an empty value.
pub type Environment = BTreeMap<String, String>;

/// Returns the environment of this process.
pub fn environment() -> Environment {
    let variables = std::env::vars_os();
    let variables =
        variables.filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)));
    variables.filter(|(_, value)| !value.is_empty()).collect()
}

/// The settings of one profile.
#[derive(Default)]
pub(super) struct Profile {
    pub(super) name: String,
    values: BTreeMap<String, String>,
}

impl Profile {
    /// Reads the profile that `AWS_PROFILE` names, or else the default profile, which need not
    /// exist.
    pub(super) fn read(env: &Environment) -> Result<Self, String> {
        let selected = env.get("AWS_PROFILE").or_else(|| env.get("AWS_DEFAULT_PROFILE"));
        let name = selected.map_or("default", String::as_str);
        let path = |variable: &str, file: &str| {
            let in_home = || env.get("HOME").map(|home| Path::new(home).join(".aws").join(file));
            env.get(variable).map(PathBuf::from).or_else(in_home)
        };
        let config = read_file(path("AWS_CONFIG_FILE", "config").as_deref())?;
        let credentials = read_file(path("AWS_SHARED_CREDENTIALS_FILE", "credentials").as_deref())?;
        let in_config = config.get(&format!("profile {name}"));
        let in_config = in_config.or_else(|| config.get("default").filter(|_| name == "default"));
        if selected.is_some() && in_config.is_none() && !credentials.contains_key(name) {
            return Err(format!(
                "there is no AWS profile {name:?} in the credentials or config file"
            ));
        }
        let sections = in_config.into_iter().chain(credentials.get(name));
        let mut values: BTreeMap<String, String> = sections.flat_map(Clone::clone).collect();
        // `services = NAME` refers to a section whose `s3` key has indented settings below it.
        let services = values.get("services").and_then(|it| config.get(&format!("services {it}")));
        let nested = services.and_then(|services| services.get("s3")).or(values.get("s3")).cloned();
        let nested =
            nested.iter().flat_map(|text| text.lines()).filter_map(|line| line.split_once('='));
        values.extend(nested.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())));
        Ok(Self { name: name.to_owned(), values })
    }

    /// Returns the value of a setting.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }
}

/// Returns the sections of a file, or none if it does not exist.
fn read_file(path: Option<&Path>) -> Result<BTreeMap<String, BTreeMap<String, String>>, String> {
    let Some(path) = path else { return Ok(BTreeMap::new()) };
    let text = match protocol::text::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
        text => text.map_err(|error| format!("{}: {error}", path.display()))?,
    };
    let mut parser = Ini::new_cs();
    parser.set_multiline(true);
    // Disable inline comments, because a secret may contain `#` or `;`.
    parser.set_inline_comment_symbols(Some(&[]));
    let sections = parser.read(text);
    let sections = sections.map_err(|error| format!("{}: {error}", path.display()))?;
    let sections = sections.into_iter().map(|(name, values)| {
        let entries =
            values.into_iter().filter_map(|(key, value)| Some((key.to_ascii_lowercase(), value?)));
        (name, entries.collect())
    });
    Ok(sections.collect())
}

/// Obtains credentials from a profile's `credential_process`, and refreshes them before they
/// expire.
#[derive(Debug)]
pub(super) struct CredentialProcess {
    command: String,
    cached: Mutex<Option<(Arc<AwsCredential>, Option<Timestamp>)>>,
}

/// The output of a credential process.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ProcessCredentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<String>,
}

impl CredentialProcess {
    /// Returns a provider that runs `command` in a shell.
    pub(super) fn new(command: &str) -> Self {
        Self { command: command.to_owned(), cached: Mutex::default() }
    }

    async fn credential(&self) -> Result<Arc<AwsCredential>, String> {
        let mut cached = self.cached.lock().await;
        if let Some((credential, expires)) = &*cached
            && expires
                .is_none_or(|expires| Timestamp::now().duration_until(expires) > RENEWAL_MARGIN)
        {
            return Ok(Arc::clone(credential));
        }
        let mut command = Command::new("sh");
        command.args(["-c", &self.command]).stdout(Stdio::piped()).kill_on_drop(true);
        let child = command.spawn().map_err(|error| error.to_string())?;
        let output = child.wait_with_output().await.map_err(|error| error.to_string())?;
        if !output.status.success() {
            return Err(format!("the command failed with {}", output.status));
        }
        // Discard the parser's error, because it could quote a secret.
        let issued: ProcessCredentials = serde_json::from_slice(&output.stdout).map_err(
            |_secret| "the output is not a JSON object with AccessKeyId and SecretAccessKey",
        )?;
        let expires = issued.expiration.map(|text| text.parse::<Timestamp>()).transpose();
        let expires = expires.map_err(|error| format!("Expiration: {error}"))?;
        let credential = Arc::new(AwsCredential {
            key_id: issued.access_key_id,
            secret_key: issued.secret_access_key,
            token: issued.session_token,
        });
        *cached = Some((Arc::clone(&credential), expires));
        Ok(credential)
    }
}

impl CredentialProvider for CredentialProcess {
    type Credential = AwsCredential;

    fn get_credential<'this, 'call>(
        &'this self,
    ) -> BoxFuture<'call, object_store::Result<Arc<AwsCredential>>>
    where
        'this: 'call,
        Self: 'call,
    {
        let to_error = |reason: String| object_store::Error::Generic {
            store: "S3",
            source: format!("the profile's credential_process: {reason}").into(),
        };
        self.credential().map(move |result| result.map_err(to_error)).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_profile_combines_both_files() {
        let home = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            std::fs::create_dir_all(home.path().join(".aws")).unwrap();
            std::fs::write(home.path().join(".aws").join(name), text).unwrap();
        };
        write(
            "credentials",
            "\u{feff}[default]\r\naws_access_key_id = other\r\n[Prod]\r\n# a comment\r\naws_secret_access_key=a#b;c=\r\n",
        );
        write(
            "config",
            "[profile Prod]\nregion = eu-west-1\nservices = local\n\n[services local]\ns3 =\n  endpoint_url = http://127.0.0.1:9000\n",
        );
        let env = |profile: &str| {
            let home = home.path().to_str().unwrap();
            Environment::from([
                ("HOME".into(), home.into()),
                ("AWS_PROFILE".into(), profile.into()),
            ])
        };
        let profile = Profile::read(&env("Prod")).unwrap();
        let keys = ["aws_access_key_id", "aws_secret_access_key", "region", "endpoint_url"];
        let expected = [None, Some("a#b;c="), Some("eu-west-1"), Some("http://127.0.0.1:9000")];
        assert_eq!(keys.map(|key| profile.get(key)), expected);
        assert!(Profile::read(&env("prod")).err().unwrap().contains("no AWS profile \"prod\""));
    }

    #[tokio::test]
    async fn a_credential_process_runs_again_only_for_expired_credentials() {
        for (expiration, is_cached) in
            [("2999-01-01T00:00:00Z", true), ("2001-01-01T00:00:00Z", false)]
        {
            let json = format!(
                r#"{{\"AccessKeyId\":\"$$\",\"SecretAccessKey\":\"s\",\"Expiration\":\"{expiration}\"}}"#
            );
            let process = CredentialProcess::new(&format!("echo \"{json}\""));
            let first = process.credential().await;
            let second = process.credential().await;
            assert_eq!(first.unwrap().key_id == second.unwrap().key_id, is_cached);
        }
        let error = CredentialProcess::new("echo hunter2").credential().await.unwrap_err();
        assert!(!error.contains("hunter2"), "{error}");
    }
}
