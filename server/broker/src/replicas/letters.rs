//! Appends the dead letters of queues. A letter is its record plus some headers, so it is exempt
//! from the topic's size limit.

use super::request::Writer;
use super::{AppendBatch, KeyedRequest, Produced, Replicas};
use crate::routing::{Call, Message, NotServed, RetrySafety, Serve, Target};
use bytes::Bytes;
use protocol::TopicName;
use protocol::batch::RecordBatch;
use protocol::partitioner::{Murmur2, Partitioner};
use raft::Acks;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::settings::BATCH_BYTES_MAX;
use std::io;
use tokio::time::Instant;

/// Appends a batch with one dead letter.
#[derive(Debug, Clone)]
pub(crate) struct AppendLetter(pub(crate) AppendBatch);

impl Call for AppendLetter {
    type Reply = Produced;
    const KIND: u8 = 105;

    fn retry_safety(&self) -> RetrySafety {
        self.0.retry_safety()
    }
}

impl Message for AppendLetter {
    type Control = <AppendBatch as Message>::Control;

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        self.0.into_parts()
    }

    fn from_parts(control: Self::Control, batches: Bytes) -> io::Result<Self> {
        AppendBatch::from_parts(control, batches).map(Self)
    }
}

impl Replicas {
    /// Returns the partition count of a letter's first attempt, so that a retry reaches the
    /// partition that can recognize it.
    async fn first_layout(
        &self,
        request: KeyedRequest,
        deadline: Instant,
    ) -> Result<Option<u32>, Error> {
        match request.claim(self, deadline).await {
            Err(error) if error.kind == ErrorKind::KeyReused => {
                Ok(request.resume(self, deadline).await?.and_then(|first| first.layout))
            }
            claimed => claimed.map(|()| request.layout),
        }
    }

    /// Appends a dead letter to the partition of `topic` that `key` hashes to.
    pub(crate) async fn append_letter(
        &self,
        topic: &TopicName,
        key: &[u8],
        batch: RecordBatch,
        deadline: Instant,
    ) -> Result<(), Error> {
        let image = self.router.image();
        let metadata = image.topic(topic)?;
        let identity = batch.producer_id().to_le_bytes();
        let layout = match KeyedRequest::new(&image, (topic, metadata), None, ("", &identity), 0) {
            Some(request) => self.first_layout(request, deadline).await?,
            None => None,
        };
        let partition = Murmur2.partition(key, layout.unwrap_or(metadata.partition_count()));
        let target = self.router.partition(topic, partition)?;
        let bytes = batch.bytes().len();
        let append = AppendBatch { batch, acks: Acks::Quorum, expected_end: None };
        super::check_batch_size(
            &target.name,
            bytes,
            usize::try_from(BATCH_BYTES_MAX).unwrap_or(usize::MAX),
        )?;
        let _permit = self.admission.produce(bytes)?;
        self.router.route(self, &target, AppendLetter(append), deadline).await.map(drop)
    }
}

impl Serve<AppendLetter> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: AppendLetter,
        deadline: Instant,
    ) -> Result<Produced, NotServed> {
        Ok(Box::pin(self.append_local(target, call.0, Writer::DeadLetters, deadline))
            .await?
            .produced)
    }
}
