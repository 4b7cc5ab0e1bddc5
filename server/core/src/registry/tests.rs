use super::RegistryErrorCode as Code;
use super::limits::{CATALOG_BYTES_MAX, VERSIONS_MAX};
use super::*;
use proptest::prelude::*;
use schema::SchemaId;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Decides a change, and replays its records from their bytes.
fn run(catalog: &mut Catalog, change: &Change) -> Result<ChangeOutcome, Code> {
    let decision = change.decide(catalog).map_err(|error| match error {
        RegistryError::Refused(code, _) => code,
        RegistryError::Cluster(error) => panic!("{error}"),
    })?;
    for record in decision.records {
        catalog.replay(Some(&record.key()), record.value().as_deref()).unwrap();
    }
    Ok(decision.outcome)
}

fn request(subject: &str, text: &str) -> Registration {
    let content = Content { text: text.to_owned(), ..Content::default() };
    Registration { subject: subject.to_owned(), content, ..Registration::default() }
}

/// Returns the id and the version.
fn register(catalog: &mut Catalog, request: Registration) -> Result<(i32, i32), Code> {
    let ChangeOutcome::Registered { id, version, .. } = run(catalog, &Change::Register(request))?
    else {
        panic!("not a registration")
    };
    Ok((id, version))
}

fn delete(catalog: &mut Catalog, subject: &str, is_permanent: bool) -> Result<(), Code> {
    run(catalog, &Change::DeleteSubject { subject: subject.to_owned(), is_permanent }).map(drop)
}

fn set_level(catalog: &mut Catalog, level: Level) {
    let config = Config { level: Some(level), normalize: None };
    run(catalog, &Change::SetConfig { subject: None, config }).unwrap();
}

fn set_mode(
    catalog: &mut Catalog,
    subject: Option<&str>,
    mode: Mode,
    force: bool,
) -> Result<(), Code> {
    run(catalog, &Change::SetMode { subject: subject.map(str::to_owned), mode, force }).map(drop)
}

fn fixed(size: usize) -> String {
    json!({"type": "fixed", "name": "F", "size": size}).to_string()
}

fn referring(subject: &str, to: &str) -> Registration {
    let mut request = request(subject, r#"["null","F"]"#);
    let reference = SchemaReference { name: "F".into(), subject: to.into(), version: -1 };
    request.content.references.push(reference);
    request
}

#[test]
fn equal_schemas_share_an_id_and_an_id_is_never_reused() {
    let catalog = &mut Catalog::default();
    assert_eq!(register(catalog, request("a", r#""int""#)), Ok((1, 1)));
    assert_eq!(register(catalog, request("a", r#" { "type" : "int" } "#)), Ok((1, 1)));
    assert_eq!(register(catalog, request("b", r#""int""#)), Ok((1, 1)));
    assert_eq!(register(catalog, request("a", r#""long""#)), Ok((2, 2)));
    assert_eq!(delete(catalog, "a", true), Err(Code::SubjectNotSoftDeleted));
    delete(catalog, "a", false).unwrap();
    assert_eq!(delete(catalog, "a", false), Err(Code::SubjectSoftDeleted));
    assert_eq!(register(catalog, request("a", r#""long""#)), Ok((2, 3)));
    delete(catalog, "a", false).unwrap();
    delete(catalog, "a", true).unwrap();
    assert_eq!([1, 2].map(|id| catalog.schema(SchemaId::Number(id)).is_some()), [true, false]);
    assert_eq!(register(catalog, request("a", r#""string""#)), Ok((3, 1)));
}

#[test]
fn each_level_checks_its_directions_and_versions() {
    // The subject has `string` and then `long`.
    let candidates = [r#""double""#, r#""int""#, r#"["long"]"#, r#"["string","long"]"#];
    for (level, expected) in [
        (Level::None, [true, true, true, true]),
        (Level::Backward, [true, false, true, true]),
        (Level::BackwardTransitive, [false, false, false, true]),
        (Level::Forward, [false, true, true, false]),
        (Level::ForwardTransitive, [false; 4]),
        (Level::Full, [false, false, true, false]),
        (Level::FullTransitive, [false; 4]),
    ] {
        let mut catalog = Catalog::default();
        set_level(&mut catalog, Level::None);
        register(&mut catalog, request("s", r#""string""#)).unwrap();
        register(&mut catalog, request("s", r#""long""#)).unwrap();
        set_level(&mut catalog, level);
        let accepted =
            candidates.map(|it| register(&mut catalog.clone(), request("s", it)).is_ok());
        assert_eq!(accepted, expected, "{level:?}");
        assert_eq!(Level::parse(&level.name().to_lowercase()), Ok(level));
    }
}

#[test]
fn a_stored_version_is_compiled_once_and_not_parsed_for_later_lookups() {
    let version = |number: usize| {
        let field = json!({"name": format!("f{number}"), "type": "int", "default": 0});
        request("s", &json!({"type": "record", "name": "R", "fields": [field]}).to_string())
    };
    let catalog = &mut Catalog::default();
    set_level(catalog, Level::BackwardTransitive);
    for number in 0..20 {
        register(catalog, version(number)).unwrap();
    }
    let absent = version(99).content;
    // Each later registration parses a version once, and the first lookup parses the latest.
    let expected: Vec<(usize, usize)> =
        (1..20).rev().chain([1]).map(|parses| (parses, 1)).collect();
    for _ in 0..2 {
        assert!(catalog.look_up("s", &absent, Deleted::Exclude).unwrap().is_none());
        let versions = catalog.versions("s", Deleted::Exclude);
        let counts: Vec<_> = versions.map(|it| *it.schema.memo.counts.lock()).collect();
        assert_eq!(counts, expected);
    }
}

#[test]
fn a_referenced_version_outlives_every_version_that_needs_it() {
    let catalog = &mut Catalog::default();
    assert_eq!(register(catalog, referring("user", "base")), Err(Code::InvalidSchema));
    register(catalog, request("base", &fixed(1))).unwrap();
    register(catalog, referring("user", "base")).unwrap();
    assert_eq!(delete(catalog, "base", false), Err(Code::Referenced));
    delete(catalog, "user", false).unwrap();
    delete(catalog, "base", false).unwrap();
    assert_eq!(register(catalog, referring("other", "base")), Err(Code::InvalidSchema));
    assert_eq!(delete(catalog, "base", true), Err(Code::Referenced));
    delete(catalog, "user", true).unwrap();
    delete(catalog, "base", true).unwrap();
}

#[test]
fn an_import_keeps_ids_and_versions_but_cannot_change_their_meaning() {
    let catalog = &mut Catalog::default();
    let import = |text, id, version| Registration {
        id: Some(id),
        version: Some(version),
        ..request("s", text)
    };
    register(catalog, request("old", r#""bytes""#)).unwrap();
    assert_eq!(register(catalog, import(r#""int""#, 50, 7)), Err(Code::NotPermitted));
    assert_eq!(set_mode(catalog, None, Mode::Import, false), Err(Code::NotPermitted));
    set_mode(catalog, Some("s"), Mode::Import, false).unwrap();
    assert_eq!(register(catalog, import(r#""int""#, 50, 7)), Ok((50, 7)));
    assert_eq!(register(catalog, import(r#""int""#, 50, 7)), Ok((50, 7)));
    assert_eq!(register(catalog, import(r#""null""#, 40, 3)), Ok((40, 3)));
    assert_eq!(register(catalog, import(r#""long""#, 50, 8)), Err(Code::NotPermitted));
    assert_eq!(register(catalog, import(r#""long""#, 51, 7)), Err(Code::NotPermitted));
    delete(catalog, "old", false).unwrap();
    delete(catalog, "old", true).unwrap();
    assert_eq!(register(catalog, import(r#""long""#, 1, 8)), Err(Code::NotPermitted));
    assert_eq!(register(catalog, request("t", r#""long""#)), Ok((51, 1)));
}

#[test]
fn a_read_only_subject_still_returns_the_ids_of_its_schemas() {
    let catalog = &mut Catalog::default();
    register(catalog, request("s", r#""int""#)).unwrap();
    set_mode(catalog, None, Mode::ReadOnly, false).unwrap();
    assert_eq!(register(catalog, request("s", r#""int""#)), Ok((1, 1)));
    assert_eq!(register(catalog, request("s", r#""long""#)), Err(Code::NotPermitted));
    assert_eq!(delete(catalog, "s", false), Err(Code::NotPermitted));
    set_mode(catalog, Some("s"), Mode::ReadWrite, false).unwrap();
    assert_eq!(register(catalog, request("s", r#""long""#)), Ok((2, 2)));
    set_mode(catalog, None, Mode::ReadOnlyOverride, false).unwrap();
    assert_eq!(register(catalog, request("s", r#""double""#)), Err(Code::NotPermitted));
}

#[test]
fn keys_have_the_bytes_that_other_registries_write() {
    let key = |record: Record| String::from_utf8(record.key()).unwrap();
    assert_eq!(
        key(Record::RemoveVersion { subject: "s".into(), number: 2 }),
        r#"{"keytype":"SCHEMA","subject":"s","version":2,"magic":1}"#
    );
    assert_eq!(
        key(Record::Config { subject: None, config: None }),
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#
    );
}

#[test]
fn records_of_other_registries_are_loaded_or_counted() {
    let mut catalog = Catalog::default();
    let mut replay = |key: serde_json::Value, value: &str| {
        catalog.replay(Some(key.to_string().as_bytes()), Some(value.as_bytes())).is_ok()
    };
    let key = |version| json!({"subject": "s", "version": version, "magic": 1, "keytype": "SCHEMA", "seq": 3});
    assert!(replay(
        key(1),
        r#"{"subject":"s","version":1,"id":4,"schema":"\"int\"","metadata":null,"ts":1}"#
    ));
    assert!(replay(
        key(2),
        r#"{"subject":"s","version":2,"id":5,"schema":"\"long\"","ruleSet":{"a":1}}"#
    ));
    assert!(replay(key(1), ""));
    assert!(replay(json!({"keytype": "NOOP", "magic": 0}), ""));
    assert!(!replay(json!({"keytype": "CONTEXT"}), "{}"));
    assert!(!replay(
        key(3),
        r#"{"subject":"s","version":3,"id":9,"schema":"<a/>","schemaType":"XML"}"#
    ));
    assert!(catalog.replay(None, None).is_err());
    assert_eq!((catalog.schema_count(), catalog.skipped_records()), (1, 3));
    let rule_set = &catalog.schema(SchemaId::Number(5)).unwrap().content.rule_set;
    assert_eq!(rule_set.as_deref(), Some(r#"{"a":1}"#));
    assert_eq!(register(&mut catalog, request("t", r#""null""#)), Ok((10, 1)));
}

#[test]
fn a_full_subject_or_catalog_accepts_deletions_and_then_new_versions() {
    let megabyte = format!("\"int\"{}", " ".repeat(1 << 20));
    for (text, count) in [("\"int\"", VERSIONS_MAX), (&megabyte, CATALOG_BYTES_MAX >> 20)] {
        let catalog = &mut Catalog::default();
        set_level(catalog, Level::None);
        let schema =
            Arc::new(StoredSchema::new(1, None, uuid::Uuid::nil(), request("s", text).content));
        for number in (1..).take(count) {
            let schema = Arc::clone(&schema);
            catalog.apply(Record::Version {
                subject: "s".into(),
                number,
                schema,
                is_deleted: true,
            });
        }
        assert_eq!(register(catalog, request("s", r#""long""#)), Err(Code::NotPermitted));
        let version = VersionSelector::Number(1);
        run(catalog, &Change::DeleteVersion { subject: "s".into(), version, is_permanent: true })
            .unwrap();
        register(catalog, request("s", r#""long""#)).unwrap();
    }
}

fn any_change() -> impl Strategy<Value = Change> {
    let subject = || "[abc]";
    let mode = prop_oneof![Just(Mode::Import), Just(Mode::ReadWrite)];
    prop_oneof![
        3 => (subject(), 1..5_usize, proptest::option::weighted(0.3, 1..6)).prop_map(|(subject, size, id)| {
            Change::Register(Registration { id, ..request(&subject, &fixed(size)) })
        }),
        1 => (subject(), subject(), proptest::option::of(1..6)).prop_map(|(from, to, id)| {
            Change::Register(Registration { id, ..referring(&from, &to) })
        }),
        2 => (subject(), any::<bool>()).prop_map(|(subject, is_permanent)| Change::DeleteSubject { subject, is_permanent }),
        2 => (subject(), 1..4, any::<bool>()).prop_map(|(subject, number, is_permanent)| {
            Change::DeleteVersion { subject, version: VersionSelector::Number(number), is_permanent }
        }),
        1 => (subject(), mode).prop_map(|(subject, mode)| Change::SetMode { subject: Some(subject), mode, force: true }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn an_id_keeps_its_meaning_through_any_changes(changes in proptest::collection::vec(any_change(), 60)) {
        let mut catalog = Catalog::default();
        set_level(&mut catalog, Level::None);
        let mut meanings = BTreeMap::new();
        for change in &changes {
            drop(run(&mut catalog, change));
            for version in catalog.subjects().flat_map(|it| catalog.versions(it, Deleted::Include)) {
                let content = &version.schema.content;
                let meaning = (content.text.clone(), catalog.dependencies(content).unwrap());
                prop_assert_eq!(&*meanings.entry(version.schema.id).or_insert(meaning.clone()), &meaning);
            }
        }
    }
}
