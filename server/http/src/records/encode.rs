//! Encodes the JSON of a produce request with schemas of the built-in registry.
//!
//! A request is first parsed without the registry, and most never need it. At the first record that
//! must be encoded, the parse is abandoned, the catalog is read, and the body is parsed again.
//!
//! A REST Proxy request may bring a new schema. It is first encoded as if that were registered, so
//! that a refused record leaves no version behind for later ones to be compatible with.

use crate::auth::RequestPrincipal;
use crate::codec::record::IncomingRecord;
use crate::state::HttpState;
use schema::{KEY_HEADER, SchemaId, VALUE_HEADER};
use serde_json::value::RawValue;
use server_broker::Append;
use server_core::client_limits::{self, Budget, MemoryReservation};
use server_core::decoded_form::DecodedForm;
use server_core::error::{Error, ErrorKind};
use server_core::registry::{
    Catalog, Change, ChangeOutcome, Content, Deleted, Registration, SchemaType, Version,
    VersionSelector,
};
use server_core::security::Operation;
use std::sync::Arc;
use tokio::time::Instant;

/// The encoder of one request.
pub(crate) struct Encoder<'a> {
    state: &'a HttpState,
    principal: &'a RequestPrincipal,
    deadline: Instant,
    catalog: Option<Arc<Catalog>>,
    /// Whether a parse has failed because the catalog was not read.
    lacks_catalog: bool,
    new_schemas: NewSchemas,
    /// The total size of the encoded keys and values. Default values can make it far larger than
    /// the body.
    bytes: usize,
    budget: &'a Budget,
    reservation: Option<MemoryReservation>,
}

/// What an encoder does with the schemas that a request brings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NewSchemas {
    /// It would preview them, and has met none.
    None,
    /// They are only in its own catalog, so its output must not be appended.
    Previewed,
    Registered,
}

/// The schema that a REST Proxy request names for its keys or its values.
pub(crate) struct ProxySchema<'a> {
    pub(crate) subject: String,
    pub(crate) schema_type: Option<SchemaType>,
    pub(crate) id: Option<i32>,
    pub(crate) version: Option<i32>,
    /// A schema to register.
    pub(crate) text: Option<&'a str>,
}

impl<'a> Encoder<'a> {
    /// Creates an encoder whose output is charged to `budget`.
    pub(crate) fn new(
        state: &'a HttpState,
        principal: &'a RequestPrincipal,
        budget: &'a Budget,
        deadline: Instant,
    ) -> Self {
        Self {
            state,
            principal,
            deadline,
            catalog: None,
            lacks_catalog: false,
            new_schemas: NewSchemas::None,
            bytes: 0,
            budget,
            reservation: None,
        }
    }

    /// Runs `parse` on a body of `bytes`, and runs it again if it needs the catalog.
    pub(crate) async fn run<T>(
        &mut self,
        bytes: usize,
        mut parse: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.catalog.is_none() {
            let parsed = client_limits::block_if_large(bytes, || parse(self));
            if !self.lacks_catalog {
                return parsed;
            }
        }
        Box::pin(self.load_catalog()).await?;
        let _permit = Box::pin(self.state.schema_decoder.acquire()).await?;
        // Compiling a schema can take long, however small the body is.
        client_limits::block_if_large(usize::MAX, || parse(self))
    }

    async fn load_catalog(&mut self) -> Result<(), Error> {
        if self.catalog.is_none() {
            let schemas = self.state.broker.schemas();
            let catalog = schemas.current(self.deadline).await?;
            if schemas.owner().is_none() && self.state.schema_decoder.has_external() {
                let message = "Ottla does not encode with the schemas of an external registry; send the \
                               bytes as they were read, or use the registry's serializer";
                return Err(Error::new(ErrorKind::NotConvertible, message));
            }
            self.catalog = Some(Arc::new(catalog));
        }
        Ok(())
    }

    fn catalog(&mut self) -> Result<Arc<Catalog>, Error> {
        self.lacks_catalog = self.catalog.is_none();
        self.catalog
            .clone()
            .ok_or_else(|| Error::new(ErrorKind::Internal, "the schemas were not read"))
    }

    /// Adds a record to an append, and encodes its key and value if it has only their decoded
    /// forms.
    pub(crate) fn push(
        &mut self,
        record: &IncomingRecord<'_>,
        append: &mut Append<'_>,
    ) -> Result<(), Error> {
        if record.decoded_key.is_none() && record.decoded_value.is_none() {
            return record.push_into(append);
        }
        let topic = append.topic_name().as_str();
        let key = record.decoded_key.map(|it| self.encode_native(topic, "key", it)).transpose()?;
        let value =
            record.decoded_value.map(|it| self.encode_native(topic, "value", it)).transpose()?;
        push_encoded(record, key.as_deref(), value.as_deref(), append)
    }

    fn encode_native(
        &mut self,
        topic: &str,
        field: &str,
        form: &RawValue,
    ) -> Result<Vec<u8>, Error> {
        let form = DecodedForm::parse(field, form)
            .map_err(|reason| Error::new(ErrorKind::NotConvertible, reason))?;
        let subject = form.subject.unwrap_or_else(|| format!("{topic}-{field}"));
        let version = self.select(&subject, form.id, form.version)?;
        self.encode(field, &version, |schema, id| {
            schema.encode(id, form.message.as_deref(), form.decoded.get())
        })
    }

    /// Returns the version that has an id, or else the version of a subject, which is the latest by
    /// default.
    fn select(
        &mut self,
        subject: &str,
        id: Option<SchemaId>,
        version: Option<i32>,
    ) -> Result<Version, Error> {
        let catalog = self.catalog()?;
        let Some(id) = id else {
            self.principal.check_subject(Operation::Describe, subject)?;
            let selector = version.map_or(VersionSelector::Latest, VersionSelector::of);
            return Ok(catalog.version(subject, selector, Deleted::Exclude)?.clone());
        };
        match catalog.version_with(subject, id).filter(|_| self.principal.sees_subject(subject)) {
            Some(version) => Ok(version.clone()),
            None => Ok(self.principal.readable_version(&catalog, id)?.clone()),
        }
    }

    /// Returns whether the records were encoded with previewed schemas. If so, the caller must
    /// discard them and encode them again, which registers those schemas.
    pub(crate) fn end_preview(&mut self) -> bool {
        let has_previewed = self.new_schemas == NewSchemas::Previewed;
        if has_previewed {
            (self.new_schemas, self.catalog, self.bytes) = (NewSchemas::Registered, None, 0);
        }
        has_previewed
    }

    /// Previews or registers a schema, and returns its id.
    async fn register(&mut self, registration: Registration) -> Result<Option<i32>, Error> {
        self.principal.check_subject(Operation::Write, &registration.subject)?;
        let (schemas, change) = (self.state.broker.schemas(), Change::Register(registration));
        let (outcome, catalog) = if self.new_schemas == NewSchemas::Registered {
            (schemas.change(change, self.deadline).await?, schemas.current(self.deadline).await?)
        } else {
            let mut catalog = match &self.catalog {
                Some(catalog) => Catalog::clone(catalog),
                None => schemas.current(self.deadline).await?,
            };
            let decision = schemas.preview(&change, &mut catalog, self.deadline).await?;
            if !decision.records.is_empty() {
                self.new_schemas = NewSchemas::Previewed;
            }
            (decision.outcome, catalog)
        };
        self.catalog = Some(Arc::new(catalog));
        Ok(if let ChangeOutcome::Registered { id, .. } = outcome { Some(id) } else { None })
    }

    /// Returns whether a schema describes the same data as a version.
    async fn is_schema_of(&mut self, content: Content, version: &Version) -> Result<bool, Error> {
        let (catalog, subject) = (self.catalog()?, Arc::clone(&version.subject));
        let find = move || {
            Ok(catalog.look_up(&subject, &content, Deleted::Include)?.map(|it| it.schema.id))
        };
        Ok(self.state.broker.schemas().evaluate(self.deadline, find).await?
            == Some(version.schema.id))
    }

    /// Finds the schema of a REST Proxy request. After a new one, see [`Encoder::end_preview`].
    pub(crate) async fn resolve(&mut self, named: ProxySchema<'_>) -> Result<Version, Error> {
        let ProxySchema { subject, schema_type, mut id, version: number, text } = named;
        let text_beside_id = text.filter(|_| id.is_some());
        if let (Some(text), None) = (text, id) {
            let schema_type = schema_type.unwrap_or_default();
            let content = Content { schema_type, text: text.to_owned(), ..Content::default() };
            let registration =
                Registration { subject: subject.clone(), content, ..Registration::default() };
            id = Box::pin(self.register(registration)).await?;
        }
        self.load_catalog().await?;
        let version = self.select(&subject, id.map(SchemaId::Number), number)?;
        let contradiction = |field: &str| {
            let message =
                format!("the {field} in the request is not that of schema {}", version.schema.id);
            Error::new(ErrorKind::NotConvertible, message)
        };
        if number.is_some_and(|number| number > 0 && number != version.number) {
            return Err(contradiction("version"));
        }
        let stored = &version.schema.content;
        if let Some(text) = text_beside_id.filter(|text| *text != stored.text) {
            let content = Content { text: text.to_owned(), ..stored.clone() };
            if !Box::pin(self.is_schema_of(content, &version)).await? {
                return Err(contradiction("schema"));
            }
        }
        let actual = version.schema.content.schema_type;
        if let Some(expected) = schema_type.filter(|expected| *expected != actual) {
            let [actual, expected] = [actual, expected].map(|kind| kind.format().name());
            let message =
                format!("schema {} has the format {actual}, not {expected}", version.schema.id);
            return Err(Error::new(ErrorKind::NotConvertible, message));
        }
        Ok(version)
    }

    /// Encodes a key or value from the JSON form of the REST Proxy.
    pub(crate) fn encode_proxy(
        &mut self,
        field: &str,
        version: &Version,
        json: &[u8],
    ) -> Result<Vec<u8>, Error> {
        self.encode(field, version, |schema, id| {
            schema.encode_rest_proxy(id, str::from_utf8(json).map_err(schema::Error::new)?)
        })
    }

    fn encode(
        &mut self,
        field: &str,
        version: &Version,
        encode: impl FnOnce(&schema::Schema, i32) -> Result<Vec<u8>, schema::Error>,
    ) -> Result<Vec<u8>, Error> {
        if Instant::now() >= self.deadline {
            return Err(Error::new(
                ErrorKind::ReadTimedOut,
                "timed out encoding the records; send fewer",
            ));
        }
        let id = version.schema.id;
        let catalog = self.catalog()?;
        let compiled = self.state.broker.schemas().encoder(&catalog, &version.schema);
        let encoded = compiled.and_then(|schema| encode(&schema, id)).map_err(|error| {
            Error::new(
                ErrorKind::NotConvertible,
                format!("the {field} does not match schema {id}: {error}"),
            )
        })?;
        self.bytes += encoded.len();
        let bytes_max = self.state.decompressed_request_max();
        if self.bytes > bytes_max {
            let message = format!("the encoded records exceed the limit of {bytes_max} bytes");
            return Err(Error::new(ErrorKind::InflatedTooLarge, message));
        }
        self.reservation.get_or_insert_with(|| self.budget.reservation()).grow_to(self.bytes)?;
        Ok(encoded)
    }
}

/// Adds a record with an encoded key or value in place of its own. These start with their schema
/// id, so a header that names one is dropped: readers would prefer it, and take the id for data.
pub(crate) fn push_encoded(
    record: &IncomingRecord<'_>,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    append: &mut Append<'_>,
) -> Result<(), Error> {
    let is_stale = |name: &str| {
        (key.is_some() && name == KEY_HEADER) || (value.is_some() && name == VALUE_HEADER)
    };
    let headers = &record.headers.without(is_stale);
    IncomingRecord { key: key.or(record.key), value: value.or(record.value), headers, ..*record }
        .push_into(append)
}
