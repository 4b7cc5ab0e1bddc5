//! Tests of the syntax and the meaning of `client.properties`.

use super::*;

const PLAIN: &str = "security.protocol=sasl_plaintext\nsasl.mechanisms=PLAIN\n";

fn password(text: &str) -> String {
    let config = Config::parse(text).unwrap();
    assert!(config.warnings().is_empty(), "{:?}", config.warnings());
    let Some(Mechanism::Plain(login)) = config.sasl.as_deref() else { panic!("{config:?}") };
    assert_eq!(login.username, "ada");
    login.password.clone()
}

#[test]
fn java_values_have_escapes_and_librdkafka_values_do_not() {
    for (text, expected) in [
        ("sasl.password=a\\n\\u#=${b:c}\\\nsasl.username = ada ", "a\\n\\u#=${b:c}\\"),
        (
            "! c\\\nsasl.jaas.config : M required \\\n  username=ada \\\n  password='a; \"b';",
            "a; \"b",
        ),
        (r#"sasl.jaas.config M required username\="ada" password="\\"\\\\\\101";"#, "\"\\A"),
        (
            r#"sasl.jaas.config=M required /* c */ username="ada" password="\ud834\udd1e"; // c"#,
            "𝄞",
        ),
        ("acks=\\u\nx=${env:X}\nsasl.username=ada\nsasl.password=old\nsasl.password=new", "new"),
    ] {
        assert_eq!(password(&format!("{PLAIN}{text}")), expected);
    }
}

#[test]
fn the_encoding_of_the_file_does_not_change_a_password() {
    let text = format!("{PLAIN}sasl.username=ada\nsasl.password=é\n").replace('\n', "\r\n");
    let marked = format!("\u{feff}{text}");
    for bytes in [
        text.chars().map(|latin1| u8::try_from(latin1).unwrap()).collect(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.into_bytes(),
    ] {
        assert_eq!(password(&properties::decode(&bytes).unwrap()), "é");
    }
}

#[test]
fn errors_name_the_problem_and_never_a_value() {
    for (text, expected) in [
        ("security.protocol=SSL\\\nsasl.password=hunter2", "security.protocol on line 3 must be"),
        ("sasl.jaas.config=M required password=\"hunter2;", "line 3 is malformed"),
        ("sasl.jaas.config=M required password=\"\\uhunter2\";", "escape"),
        ("sasl.jaas.config=M required password=\"${file:/hunter2:a}\";", "placeholder"),
        ("sasl.password=hunter2", "username is missing"),
        ("sasl.mechanism=hunter2", "not a known mechanism"),
        ("sasl.mechanism=GSSAPI", "Kerberos"),
        ("sasl.mechanism=AWS_MSK_IAM", "AWS_MSK_IAM"),
        ("sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:/hunter2", "URL"),
        ("security.protocol=SSL\nssl.ca.location=hunter2", "cannot be read"),
        ("security.protocol=SSL\nssl.ca.pem=-----BEGIN CERTIFICATE-----\nhunter2", "backslash"),
    ] {
        let error = format!("{:?}", Config::parse(&format!("{PLAIN}{text}")).unwrap_err());
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn ignored_security_settings_cause_warnings_without_values() {
    let text = "security.protocol=SSL\nenable.ssl.certificate.verification=false\n\
                sasl.passwordhunter2\nssl.crl.location=hunter2\nssl.truststore.type=PEM\nacks=all";
    let config = Config::parse(text).unwrap();
    assert!(config.warnings()[0].contains("disables the verification"));
    let expected = [
        "the security setting on line 3 is ignored, because security.protocol is SSL",
        "ssl.crl.location on line 4 is ignored",
    ];
    assert_eq!(config.warnings()[1..], expected);
}

#[test]
fn other_formats_are_detected_by_content_and_get_a_conversion_command() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (store, content, expected) in [
        ("truststore", &b"\xfe\xed\xfe\xed\0\0\0\x02"[..], "keytool -list -rfc"),
        ("keystore", b"\xfe\xed\xfe\xed\0\0\0\x02", "keytool -importkeystore"),
        ("truststore", b"\x30\x82\x01\x00\x02\x01\x03", "-nokeys"),
        ("keystore", b"\x30\x80\x02\x01\x03", "-nodes"),
        ("truststore", b"\x30\x82\x01\x00\x30\x82", "openssl x509"),
        ("keystore", b"-----BEGIN ENCRYPTED PRIVATE KEY----- -----END ", "openssl pkey"),
    ] {
        std::fs::write(&file, content).unwrap();
        let text = format!("security.protocol=SSL\nssl.{store}.location={}", file.path().display());
        let hint = Config::parse(&text).unwrap_err().hint.unwrap();
        assert!(hint.contains(expected), "{hint}");
    }
}
