//! Fuzzes the parsers for authentication (SASL, signed tokens and certificates) and for the node's
//! configuration file.

use crate::memory::MemoryBound;
use jiter::JsonValue;
use ring::signature::{Ed25519KeyPair, KeyPair};
use server_core::config::SettingsFile;
use server_core::security::jwt::{self, ExpectedClaims, KeySet};
use server_core::security::scram::{Exchange, FirstMessage};
use server_core::security::{Mechanism, NameMapping, UserName, Verifier, certificate};
use server_kafka::fuzzing::{read_bearer, read_plain};
use std::path::Path;
use std::sync::LazyLock;

/// The memory bound for an authentication message, which is copied a few times as it is split and
/// decoded.
const MESSAGE_BOUND: MemoryBound = MemoryBound { per_byte: 100, fixed: 64 << 10 };
/// The memory bound for the configuration file. Each key is compared with all flags, and an error
/// includes the usage text.
const SETTINGS_BOUND: MemoryBound = MemoryBound { per_byte: 2000, fixed: 8 << 20 };
const NOW: i64 = 1_700_000_000;

/// Fuzzes the SASL message parsers. For SCRAM, a line feed separates the client's first and final
/// messages, and `$` in the final message is replaced with the nonce from the server's challenge,
/// which is random.
pub fn sasl(input: &[u8]) {
    MESSAGE_BOUND.enforce(input.len(), || {
        if let Some((name, password)) = read_plain(input) {
            let credentials = [name.as_bytes(), password.as_bytes()].join(&0);
            assert!(input.ends_with(&credentials));
        }
        if let Some((authorization_id, token)) = read_bearer(input) {
            assert!(
                input.len() >= authorization_id.len() + token.len() + "n,,\u{1}auth=bearer ".len()
            );
        }
    });
    let mut messages = input.splitn(2, |byte| *byte == b'\n');
    let client_first = messages.next().unwrap_or_default();
    let client_final = messages.next().unwrap_or_default();
    let Some(client_first) =
        MESSAGE_BOUND.enforce(input.len(), || FirstMessage::read(client_first))
    else {
        return;
    };
    let mechanism = Mechanism::ALL[client_first.name.len() % 2];
    let verifier = Verifier::of_salted(mechanism, b"salt".to_vec(), 4096, b"salted password");
    let exchange = Exchange::begin(mechanism, client_first, verifier);
    let nonce = exchange.challenge().split([',', '=']).nth(1).unwrap_or_default().to_owned();
    let client_final = String::from_utf8_lossy(client_final).replace('$', &nonce);
    let response = MESSAGE_BOUND.enforce(client_final.len() + nonce.len(), || {
        exchange.finish(client_final.as_bytes(), true)
    });
    assert_eq!(response, None, "a login without the password must fail");
}

/// The signing key and the public key set of the test identity provider.
static PROVIDER: LazyLock<(Ed25519KeyPair, KeySet)> = LazyLock::new(|| {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("any 32 bytes are a seed");
    let key = base64(pair.public_key().as_ref());
    let keys = format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"a","x":"{key}"}}]}}"#);
    (pair, serde_json::from_str(&keys).expect("the key set is valid"))
});

fn base64(bytes: &[u8]) -> String {
    use base64::Engine as _;
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes)
}

/// Fuzzes token validation. The input is a header and claims, separated by a line feed, and is
/// signed unchanged with a trusted key. If the token is accepted, the reference JSON parser must
/// find the same issuer and subject.
pub fn tokens(input: &[u8]) {
    drop(MESSAGE_BOUND.enforce(input.len(), || serde_json::from_slice::<KeySet>(input)));
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let (Some(header), Some(claims)) = (parts.next(), parts.next()) else { return };
    let (pair, keys) = &*PROVIDER;
    let message = format!("{}.{}", base64(header), base64(claims));
    let token = format!("{message}.{}", base64(pair.sign(message.as_bytes()).as_ref()));
    let text = |text: &str| text.to_owned();
    let expected =
        ExpectedClaims { issuer: text("i"), audience: text("a"), user_claim: text("sub") };
    let result = MESSAGE_BOUND.enforce(token.len(), || jwt::check(&token, keys, &expected, NOW));
    let Ok(verified) = result else { return };
    let Ok(JsonValue::Object(claims)) = JsonValue::parse(claims, false) else {
        panic!("accepted claims that are not a JSON object");
    };
    // If a claim is repeated, the last occurrence wins.
    let claim = |name: &str| match claims.iter().rfind(|(key, _)| key == name) {
        Some((_, JsonValue::Str(text))) => Some(&**text),
        _ => None,
    };
    assert_eq!((claim("iss"), claim("sub")), (Some("i"), Some(verified.user.as_str())));
    assert!(verified.until >= NOW - 30);
}

/// Fuzzes the parser for peer and client certificates.
pub fn certificates(input: &[u8]) {
    if let Ok(info) = MESSAGE_BOUND.enforce(input.len(), || certificate::read(input)) {
        let mapping = NameMapping::default();
        let common_name = info.holder.to_string();
        if let Some(name) = mapping.name(&info.subject, &common_name) {
            drop(UserName::new(&name));
        }
    }
}

/// Fuzzes the parser for the `--config` file.
pub fn settings(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    if let Err(error) =
        SETTINGS_BOUND.enforce(text.len(), || SettingsFile::read(Path::new("o.toml"), text))
    {
        assert!(error.to_string().starts_with("o.toml:"), "{error}");
    }
}
