//! Parses the file of `ottla cluster apply`, which is TOML or JSON.

use super::Desired;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::input;
use protocol::text::space_hint;
use std::path::Path;

/// Reads a declaration from a file, or from standard input if `path` is `-`.
pub(super) fn read(path: &Path) -> Result<Desired, Failure> {
    let text = input::read(path).map_err(|error| Failure::file(path, &error))?;
    parse(&text).map_err(|reason| {
        Failure::new(Exit::Usage, format!("{}: {}", path.display(), reason.trim_end()))
            .hint("`ottla cluster export` prints a file in the expected format, TOML or JSON")
    })
}

fn parse(text: &str) -> Result<Desired, String> {
    // A failed export leaves an empty file, with which `--prune` would remove everything.
    if text.lines().all(|line| line.trim().is_empty() || line.trim_start().starts_with('#')) {
        return Err("the file is empty; to declare nothing, write {}".to_owned());
    }
    if text.trim_start().starts_with('{') {
        return serde_json::from_str(text).map_err(|error| {
            let before = text.split_inclusive('\n').take(error.line().saturating_sub(1));
            format!("{error}{}", space_hint(text, before.map(str::len).sum()))
        });
    }
    toml::from_str(text).map_err(|error: toml::de::Error| {
        let hint = if is_in_dotted_header(text, &error) {
            "; write a name that contains a dot in quotes, as in [topics.\"orders.v1\"]".to_owned()
        } else {
            space_hint(text, error.span().map_or(0, |span| span.start))
        };
        format!("{}{hint}", error.to_string().trim_end())
    })
}

/// Returns whether the error is an unknown field within a table header such as
/// `[topics.orders.v1]`.
fn is_in_dotted_header(text: &str, error: &toml::de::Error) -> bool {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let line = before.rsplit('\n').next().unwrap_or_default().trim_start();
    error.message().starts_with("unknown field") && line.starts_with('[') && line.contains('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPIC: &str = "[topics.t]\npartitions = 1\nreplication_factor = 1\n[topics.t.config]\n";

    #[test]
    fn settings_need_no_quotes_around_names_or_values() {
        let quoted = format!(
            "{TOPIC}'retention.ms' = '-1'\n'retention.bytes' = '1000'\npreallocate = 'true'\n\
             'min.cleanable.dirty.ratio' = '0.5'\n'cleanup.policy' = 'compact,delete'\n\
             [settings]\ntrace-every = '7'"
        );
        let bare = format!(
            "{TOPIC}retention.ms = -1\n'retention.bytes' = 1_000\npreallocate = true\n\
             min.cleanable.dirty.ratio = 0.5\ncleanup.policy = ['compact', 'delete']\n\
             [settings]\ntrace-every = 7"
        );
        let declaration = parse(&bare).unwrap();
        assert_eq!(declaration.topics["t"].config["retention.ms"], "-1");
        assert_eq!(declaration, parse(&quoted).unwrap());
        assert_eq!(
            parse(r#"{"settings":{"trace-every":7}}"#).unwrap().settings["trace-every"],
            "7"
        );
    }

    #[test]
    fn units_are_converted_to_the_numbers_that_the_cluster_returns() {
        let file = |[retention, slow, rate]: [&str; 3]| {
            let text = format!(
                "{TOPIC}retention.ms = {retention}\n[settings]\nslow-request-ms = {slow}\n\
                 [[quotas]]\nuser = '1MB'\nfetch_bytes_per_second = {rate}"
            );
            parse(&text).unwrap()
        };
        assert_eq!(file(["'7d'", "'2s'", "'10MB'"]), file(["604800000", "2000", "10000000"]));
    }

    #[test]
    fn an_acl_has_the_defaults_of_the_command() {
        let acl = |fields: &str| {
            let required = "principal = 'User:a', permission = 'deny', operation = 'all'";
            parse(&format!("access_rules = [{{ {required}, resource = {fields} }}]"))
        };
        for (fields, name, is_prefix) in [
            ("'topic', name = 'a'", "a", false),
            ("'topic', name = '*'", "*", false),
            ("'topic', name = 'a-*'", "a-", true),
            ("'group', name = 'a-*', is_prefix = false", "a-*", false),
            ("'cluster'", "kafka-cluster", false),
        ] {
            let rule = acl(fields).unwrap().access_rules.remove(0);
            assert_eq!((&*rule.host, &*rule.name, rule.is_prefix), ("*", name, is_prefix));
        }
        assert!(acl("'topic'").unwrap_err().contains("missing field `name`"));
    }

    #[test]
    fn a_malformed_file_is_rejected_with_the_cause() {
        for (text, expected) in [
            (&*format!("{TOPIC}retention.ms = 1\n'retention.ms' = 2"), "retention.ms is set twice"),
            (r#"{"settings":{"log-level":null}}"#, "log-level must be a string"),
            ("[[quotas]]\nuser = 'a'\nfetch_bytes = 9", "no field `fetch_bytes`"),
            ("[[access_rules]]\npattern_type = 'PREFIXED'", "unknown field `pattern_type`"),
            (r#"{"access_rules":[{"resource":"queue"}]}"#, "`transactional-id`"),
            ("[topics.orders.v1]\npartitions = 1", "in quotes"),
            ("topics:\n  orders:\n    partitions: 1", "TOML parse error at line 1"),
            ("num.partitions=3", "unknown field `num`"),
            ("[topics.a]\npartitions\u{a0}= 3", "U+00A0"),
            ("{\n\u{a0}\"topics\": {}}", "U+00A0"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
