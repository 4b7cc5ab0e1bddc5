//! How somebody says who he is: passwords, signed tokens, certificates; and the settings of a node.

use crate::memory::Bound;
use jiter::JsonValue;
use ring::signature::{Ed25519KeyPair, KeyPair};
use server::config::SettingsFile;
use server::fuzzing::kafka::{read_bearer, read_plain};
use server::security::scram::{Exchange, FirstMessage};
use server::security::signed::{self, Expected, KeySet};
use server::security::{Mechanism, NameMapping, UserName, Verifier, certificate};
use std::path::Path;
use std::sync::LazyLock;

/// A message is split and decoded: some copies of it.
const MESSAGE: Bound = Bound { per_byte: 100, besides: 64 << 10 };
/// A key of the file is compared with all flags, and an error shows how they are used.
const SETTINGS: Bound = Bound { per_byte: 2000, besides: 8 << 20 };
const NOW: i64 = 1_700_000_000;

/// The messages of a login of Kafka's protocol: the first one up to a line feed, then the last one. The node's own part of
/// their number, which is random, stands in the last one as `$`.
pub fn sasl(input: &[u8]) {
    MESSAGE.hold(input.len(), || {
        if let Some((name, password)) = read_plain(input) {
            let sent = [name.as_bytes(), password.as_bytes()].join(&0);
            assert!(input.ends_with(&sent));
        }
        if let Some((acts_as, token)) = read_bearer(input) {
            assert!(input.len() >= acts_as.len() + token.len() + "n,,\u{1}auth=bearer ".len());
        }
    });
    let mut messages = input.splitn(2, |byte| *byte == b'\n');
    let (first, last) = (messages.next().unwrap_or_default(), messages.next().unwrap_or_default());
    let Some(first) = MESSAGE.hold(input.len(), || FirstMessage::read(first)) else { return };
    let mechanism = Mechanism::ALL[first.name.len() % 2];
    let verifier = Verifier::of_salted(mechanism, b"salt".to_vec(), 4096, b"salted password");
    let exchange = Exchange::begin(mechanism, first, verifier);
    let nonce = exchange.challenge().split([',', '=']).nth(1).unwrap_or_default().to_owned();
    let last = String::from_utf8_lossy(last).replace('$', &nonce);
    let answer = MESSAGE.hold(last.len() + nonce.len(), || exchange.finish(last.as_bytes(), true));
    assert_eq!(answer, None, "nobody knows the password");
}

/// Who signs tokens here.
static PROVIDER: LazyLock<(Ed25519KeyPair, KeySet)> = LazyLock::new(|| {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("any 32 bytes are a seed");
    let key = base64(pair.public_key().as_ref());
    let keys = format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"a","x":"{key}"}}]}}"#);
    (pair, serde_json::from_str(&keys).expect("it is a set of keys"))
});

fn base64(bytes: &[u8]) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes)
}

/// Head and claims of a token, a line feed between them: signed as they are by a provider whose key counts. What is taken
/// says so to another parser as well.
pub fn tokens(input: &[u8]) {
    drop(MESSAGE.hold(input.len(), || serde_json::from_slice::<KeySet>(input)));
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let (Some(head), Some(claims)) = (parts.next(), parts.next()) else { return };
    let (pair, keys) = &*PROVIDER;
    let message = format!("{}.{}", base64(head), base64(claims));
    let token = format!("{message}.{}", base64(pair.sign(message.as_bytes()).as_ref()));
    let text = |text: &str| text.to_owned();
    let expected = Expected { issuer: text("i"), audience: text("a"), user_claim: text("sub") };
    let read = MESSAGE.hold(token.len(), || signed::check(&token, keys, &expected, NOW));
    let Ok(signed) = read else { return };
    let Ok(JsonValue::Object(claims)) = JsonValue::parse(claims, false) else {
        panic!("claims were taken that are no object");
    };
    // The last of a name counts.
    let claim = |name: &str| match claims.iter().rfind(|(key, _)| key == name) {
        Some((_, JsonValue::Str(text))) => Some(&**text),
        _ => None,
    };
    assert_eq!((claim("iss"), claim("sub")), (Some("i"), Some(signed.user.as_str())));
    assert!(signed.until >= NOW - 30);
}

/// A certificate, as a peer or a user shows it.
pub fn certificates(input: &[u8]) {
    if let Ok(read) = MESSAGE.hold(input.len(), || certificate::read(input)) {
        let mapping = NameMapping::default();
        let common_name = read.holder.to_string();
        if let Some(name) = mapping.name(&read.subject, &common_name) {
            drop(UserName::new(&name));
        }
    }
}

/// The file of `--config`.
pub fn settings(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Err(error) = SETTINGS.hold(text.len(), || SettingsFile::read(Path::new("o.toml"), text))
    {
        assert!(error.to_string().starts_with("o.toml:"), "{error}");
    }
}
