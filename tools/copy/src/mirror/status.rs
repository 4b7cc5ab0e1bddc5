//! The state and the lag of the topics that are mirrored into a cluster.

use crate::error::Error;
use crate::transfer::source::TopicPattern;
use client::Client;
use protocol::api::MirrorView;

/// Returns the status of the topics that match a pattern.
pub async fn status(
    client: &Client,
    topics: Option<&TopicPattern>,
) -> Result<Vec<MirrorView>, Error> {
    let mut views = client.mirrors().await?;
    views.retain(|view| topics.is_none_or(|pattern| pattern.matches(&view.topic)));
    Ok(views)
}
