//! Decides which records a request appends. These are pure functions of the catalog.

use super::catalog::{Catalog, Deleted, VersionSelector};
use super::content::Content;
use super::default_context_subject;
use super::error::{RegistryError, RegistryErrorCode as Code};
use super::limits::{CATALOG_BYTES_MAX, SUBJECT_BYTES_MAX};
use super::policy::{Config, Level, Mode};
use super::record::Record;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// A request that changes the registry. Brokers exchange the variants by number, so add new ones at
/// the end.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Change {
    Register(Registration),
    DeleteVersion {
        subject: String,
        version: VersionSelector,
        is_permanent: bool,
    },
    DeleteSubject {
        subject: String,
        is_permanent: bool,
    },
    /// Sets the fields that `config` has, for a subject or for the registry.
    SetConfig {
        subject: Option<String>,
        config: Config,
    },
    ResetConfig {
        subject: Option<String>,
    },
    /// With `force`, an import may add to existing subjects.
    SetMode {
        subject: Option<String>,
        mode: Mode,
        force: bool,
    },
    ResetMode {
        subject: Option<String>,
    },
}

/// A request to add a version to a subject.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Registration {
    pub subject: String,
    pub content: Content,
    pub normalize: bool,
    /// The id of an imported schema.
    pub id: Option<i32>,
    /// The GUID of an imported schema.
    pub guid: Option<Uuid>,
    /// The number of the version. Except in an import, it must be the next one. With -1, only the
    /// latest version can satisfy the request.
    pub version: Option<i32>,
}

/// The result of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeOutcome {
    Registered {
        id: i32,
        guid: Uuid,
        version: i32,
    },
    VersionDeleted(i32),
    SubjectDeleted(Vec<i32>),
    ConfigSet(Config),
    /// Has the previous settings.
    ConfigReset(Config),
    /// Has the new mode, or the previous one after a reset.
    Mode(Mode),
}

/// The records that carry out a change. There are none if it is in effect already.
#[derive(Debug)]
pub struct Decision {
    pub records: Vec<Record>,
    pub outcome: ChangeOutcome,
}

impl Change {
    /// Decides the change. This call blocks.
    pub fn decide(&self, catalog: &Catalog) -> Result<Decision, RegistryError> {
        let decision = match self {
            Self::Register(registration) => registration.decide(catalog),
            Self::DeleteVersion { subject, version, is_permanent } => {
                delete_version(catalog, subject, *version, *is_permanent)
            }
            Self::DeleteSubject { subject, is_permanent } => {
                delete_subject(catalog, subject, *is_permanent)
            }
            Self::SetConfig { subject, config } => set_config(catalog, subject.as_deref(), *config),
            Self::ResetConfig { subject } => reset_config(catalog, subject.as_deref()),
            Self::SetMode { subject, mode, force } => {
                set_mode(catalog, subject.as_deref(), *mode, *force)
            }
            Self::ResetMode { subject } => reset_mode(catalog, subject.as_deref()),
        }?;
        check_capacity(catalog, &decision.records)?;
        Ok(decision)
    }
}

fn delete_version(
    catalog: &Catalog,
    subject: &str,
    selector: VersionSelector,
    is_permanent: bool,
) -> Result<Decision, RegistryError> {
    let deleted =
        if selector == VersionSelector::Latest { Deleted::Exclude } else { Deleted::Include };
    let version = catalog.version(subject, selector, deleted)?;
    let number = version.number;
    let name = format!("Version {number} of subject '{subject}'");
    if version.is_deleted && !is_permanent {
        let message = format!("{name} is already soft-deleted; permanent=true removes it");
        return Err(Code::VersionSoftDeleted.with(message));
    }
    if is_permanent && !version.is_deleted {
        let message = format!("{name} must be soft-deleted before it is deleted permanently");
        return Err(Code::VersionNotSoftDeleted.with(message));
    }
    let numbers = BTreeSet::from([number]);
    check_deletable(catalog, subject, &numbers, is_permanent)?;
    let records = if is_permanent {
        removals(catalog, subject, &numbers)
    } else {
        let schema = Arc::clone(&version.schema);
        vec![Record::Version { subject: subject.to_owned(), number, schema, is_deleted: true }]
    };
    Ok(Decision { records, outcome: ChangeOutcome::VersionDeleted(number) })
}

fn delete_subject(
    catalog: &Catalog,
    subject: &str,
    is_permanent: bool,
) -> Result<Decision, RegistryError> {
    let last = catalog.version(subject, VersionSelector::Latest, Deleted::Include)?;
    let is_live = catalog.has_subject(subject, Deleted::Exclude);
    if !is_live && !is_permanent {
        let message =
            format!("Subject '{subject}' is already soft-deleted; permanent=true removes it");
        return Err(Code::SubjectSoftDeleted.with(message));
    }
    if is_live && is_permanent {
        let message =
            format!("Subject '{subject}' must be soft-deleted before it is deleted permanently");
        return Err(Code::SubjectNotSoftDeleted.with(message));
    }
    let deleted = if is_permanent { Deleted::Include } else { Deleted::Exclude };
    let numbers = catalog.versions(subject, deleted).map(|version| version.number).collect();
    check_deletable(catalog, subject, &numbers, is_permanent)?;
    let records = if is_permanent {
        removals(catalog, subject, &numbers)
    } else {
        vec![Record::DeleteSubject { subject: subject.to_owned(), up_to: last.number }]
    };
    Ok(Decision { records, outcome: ChangeOutcome::SubjectDeleted(numbers.into_iter().collect()) })
}

/// Checks that no other version needs these. A soft-deleted version still decodes records, so its
/// references can be soft-deleted but not removed.
fn check_deletable(
    catalog: &Catalog,
    subject: &str,
    numbers: &BTreeSet<i32>,
    is_permanent: bool,
) -> Result<(), RegistryError> {
    check_writable(catalog, Some(subject))?;
    for (referrer, reference) in catalog.references_to(subject) {
        let is_deleted_too = *referrer.subject == *subject && numbers.contains(&referrer.number);
        if is_deleted_too || (referrer.is_deleted && !is_permanent) {
            continue;
        }
        if let Ok(target) = catalog.referenced(reference)
            && numbers.contains(&target.number)
        {
            return Err(Code::Referenced.with(format!(
                "Schema {} references version {} of subject '{subject}'; delete it{} first",
                referrer.schema.id,
                target.number,
                if is_permanent { " permanently" } else { "" }
            )));
        }
    }
    Ok(())
}

/// Returns the records that remove versions, and the subject's settings together with its last
/// version.
fn removals(catalog: &Catalog, subject: &str, numbers: &BTreeSet<i32>) -> Vec<Record> {
    let mut records = Vec::new();
    if catalog.versions(subject, Deleted::Include).count() == numbers.len() {
        if catalog.own_config(Some(subject)).is_some() {
            records.push(Record::Config { subject: Some(subject.to_owned()), config: None });
        }
        if catalog.own_mode(Some(subject)).is_some() {
            records.push(Record::Mode { subject: Some(subject.to_owned()), mode: None });
        }
    }
    let removal =
        |number: &i32| Record::RemoveVersion { subject: subject.to_owned(), number: *number };
    records.extend(numbers.iter().map(removal));
    records
}

fn set_config(
    catalog: &Catalog,
    subject: Option<&str>,
    requested: Config,
) -> Result<Decision, RegistryError> {
    subject.map_or(Ok(()), check_subject)?;
    check_writable(catalog, subject)?;
    let previous = catalog.own_config(subject);
    let config = Some(requested.or(previous.unwrap_or_default()));
    let record = Record::Config { subject: subject.map(str::to_owned), config };
    let records = if config == previous { Vec::new() } else { vec![record] };
    Ok(Decision { records, outcome: ChangeOutcome::ConfigSet(requested) })
}

fn reset_config(catalog: &Catalog, subject: Option<&str>) -> Result<Decision, RegistryError> {
    check_writable(catalog, subject)?;
    let mut records = Vec::new();
    match (catalog.own_config(subject), subject) {
        (None, Some(subject)) if !catalog.has_subject(subject, Deleted::Include) => {
            return Err(RegistryError::subject_not_found(subject));
        }
        (None, _) => {}
        (Some(_), Some(subject)) => {
            records.push(Record::Config { subject: Some(subject.to_owned()), config: None });
        }
        // Karapace ignores a tombstone for the global level.
        (Some(_), None) => {
            let config = Config { level: Some(Level::default()), normalize: None };
            records.push(Record::Config { subject: None, config: Some(config) });
        }
    }
    Ok(Decision { records, outcome: ChangeOutcome::ConfigReset(catalog.config(subject)) })
}

fn set_mode(
    catalog: &Catalog,
    subject: Option<&str>,
    mode: Mode,
    force: bool,
) -> Result<Decision, RegistryError> {
    subject.map_or(Ok(()), check_subject)?;
    if mode == Mode::Import && catalog.mode(subject) != Mode::Import && !force {
        let is_live = |subject| catalog.has_subject(subject, Deleted::Exclude);
        if subject.map_or_else(|| catalog.subjects().any(is_live), is_live) {
            let message = "IMPORT mode needs an empty subject or registry, or force=true";
            return Err(Code::NotPermitted.with(message));
        }
    }
    let record = Record::Mode { subject: subject.map(str::to_owned), mode: Some(mode) };
    let records = if catalog.own_mode(subject) == Some(mode) { Vec::new() } else { vec![record] };
    Ok(Decision { records, outcome: ChangeOutcome::Mode(mode) })
}

fn reset_mode(catalog: &Catalog, subject: Option<&str>) -> Result<Decision, RegistryError> {
    let records = match (catalog.own_mode(subject), subject) {
        (None, Some(subject)) if !catalog.has_subject(subject, Deleted::Include) => {
            return Err(RegistryError::subject_not_found(subject));
        }
        (None, _) => Vec::new(),
        (Some(_), _) => vec![Record::Mode { subject: subject.map(str::to_owned), mode: None }],
    };
    Ok(Decision { records, outcome: ChangeOutcome::Mode(catalog.mode(subject)) })
}

pub(super) fn check_writable(
    catalog: &Catalog,
    subject: Option<&str>,
) -> Result<(), RegistryError> {
    if !matches!(catalog.mode(subject), Mode::ReadOnly | Mode::ReadOnlyOverride) {
        return Ok(());
    }
    let name = subject.map_or_else(|| "The registry".to_owned(), |it| format!("Subject '{it}'"));
    Err(Code::NotPermitted.with(format!("{name} is in READONLY mode")))
}

pub(super) fn check_subject(subject: &str) -> Result<(), RegistryError> {
    let reason = if subject.is_empty() || subject.len() > SUBJECT_BYTES_MAX {
        format!("it must have 1 to {SUBJECT_BYTES_MAX} bytes")
    } else if subject.contains(char::is_control) {
        "it has a control character".to_owned()
    } else if matches!(subject, "." | "..") {
        "clients cannot put it in a URL".to_owned()
    } else if default_context_subject(subject)? != subject {
        "schema contexts are not supported".to_owned()
    } else {
        return Ok(());
    };
    Err(Code::InvalidSubject.with(format!("Invalid subject: {reason}")))
}

fn check_capacity(catalog: &Catalog, records: &[Record]) -> Result<(), RegistryError> {
    let mut changed = catalog.clone();
    for record in records {
        changed.apply(record.clone());
    }
    if changed.bytes() <= CATALOG_BYTES_MAX.max(catalog.bytes()) {
        return Ok(());
    }
    Err(Code::NotPermitted.with(format!(
        "The registry has reached its limit of {CATALOG_BYTES_MAX} bytes; delete unused versions permanently"
    )))
}
