//! Previews and confirms the changes that can destroy data.

use super::{Call, CallResponse, Client, Error};
use parking_lot::Mutex;
use protocol::api::Impact;
use serde::Deserialize;
use std::sync::Arc;

/// How a client sends the changes that the broker guards.
#[derive(Debug, Clone, Default)]
pub(super) enum Consent {
    #[default]
    None,
    /// Sends a dry run instead, and stores its result.
    DryRun(Arc<Mutex<Option<Impact>>>),
    Previewed(Arc<str>),
    All,
}

impl Client {
    /// Returns what a change would destroy, without making it. `change` makes one call with the
    /// client that it gets, which can change nothing.
    ///
    /// The guarded calls delete, trim, grow or alter a topic, delete, reset or change a queue or a
    /// group, or change the cluster's settings. By default, they fail with status 409 if they would
    /// destroy unfinished work.
    ///
    /// ```no_run
    /// # async fn delete(client: client::Client, topic: &client::TopicName) -> Result<(), client::Error> {
    /// let impact = client.preview(|client| async move { client.delete(topic).await }).await?;
    /// if !impact.needs_acceptance {
    ///     client.confirming(&impact).delete(topic).await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn preview<T, F>(&self, change: impl FnOnce(Self) -> F) -> Result<Impact, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let result = Arc::new(Mutex::new(None));
        change(Self { consent: Consent::DryRun(Arc::clone(&result)), ..self.clone() }).await?;
        let impact = result.lock().take();
        impact.ok_or_else(|| Error::Invalid("the preview has made no guarded call".to_owned()))
    }

    /// Returns a client that makes the change of a [preview](Self::preview). The change fails if it
    /// would now destroy something else, or if its topic or queue was recreated.
    pub fn confirming(&self, impact: &Impact) -> Self {
        Self { consent: Consent::Previewed(impact.confirm.as_str().into()), ..self.clone() }
    }

    /// Returns a client whose changes may destroy unfinished work.
    pub fn accepting_loss(&self) -> Self {
        Self { consent: Consent::All, ..self.clone() }
    }

    /// Sends a change that can destroy data.
    #[doc(hidden)]
    pub async fn call_guarded(&self, call: Call) -> Result<CallResponse, Error> {
        #[derive(Deserialize)]
        struct Preview {
            impact: Impact,
        }
        match &self.consent {
            Consent::None => self.call(&call).await,
            Consent::DryRun(result) => {
                let client = Self { consent: Consent::None, ..self.clone() };
                let response = client.call(&call.with_query("dry_run=true").repeatable()).await?;
                *result.lock() = Some(response.json::<Preview>()?.impact);
                Ok(response)
            }
            Consent::Previewed(confirm) => {
                self.call(&call.with_query(&format!("confirm={confirm}"))).await
            }
            Consent::All => self.call(&call.with_query("accept_loss=true")).await,
        }
    }

    /// Fails if the client belongs to a preview, and `call` might change something.
    pub(super) fn check_preview(&self, call: &Call) -> Result<(), Error> {
        if matches!(self.consent, Consent::DryRun(_)) && !call.method().is_safe() {
            let (method, path) = (call.method(), call.path());
            return Err(Error::Invalid(format!("{method} {path} has no preview")));
        }
        Ok(())
    }
}
