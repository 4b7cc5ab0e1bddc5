//! The HTTP requests of the `schemas` workload.

use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::{Client, Failure, classify_no_response, parse_response, send};
use crate::history::schema::Registration;

#[derive(Deserialize)]
struct RegisterBody {
    id: u32,
    version: u32,
}

#[derive(Deserialize)]
struct SchemaBody {
    schema: String,
}

impl Client {
    pub(crate) async fn register_schema(
        &self,
        node: u8,
        subject: String,
        schema: String,
    ) -> Result<Registration, Failure> {
        let request = self
            .root_request(Method::POST, node, &format!("subjects/{subject}/versions"))
            .json(&json!({"schema": schema}));
        let RegisterBody { id, version } = send(request).await?;
        Ok(Registration { subject, schema, id, version })
    }

    pub(crate) async fn soft_delete_version(
        &self,
        node: u8,
        subject: &str,
        version: u32,
    ) -> Result<(), Failure> {
        let path = format!("subjects/{subject}/versions/{version}");
        send::<IgnoredAny>(self.root_request(Method::DELETE, node, &path)).await.map(drop)
    }

    /// Returns the text of a schema, or `None` after any 404, which is what a deserializer takes
    /// for a missing schema.
    pub(crate) async fn schema_by_id(&self, node: u8, id: u32) -> Result<Option<String>, Failure> {
        let request = self.root_request(Method::GET, node, &format!("schemas/ids/{id}"));
        let response = request.send().await.map_err(|error| classify_no_response(&error))?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        Ok(Some(parse_response::<SchemaBody>(response).await?.schema))
    }
}
