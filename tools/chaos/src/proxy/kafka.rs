//! Forwards the frames of a Kafka connection. A broker responds in the order of the requests, so
//! the only way to lose a message is to close the connection.

use super::batches::MESSAGE_BYTES_MAX;
use super::kafka_messages::{Decoder, Expected};
use crate::history::{End, Endpoint, Operation};
use crate::losses::Message;
use crate::recorder::{Pending, Recorder};
use futures::{SinkExt, StreamExt};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

/// The maximum number of unanswered requests per connection. The proxy then stops reading.
const IN_FLIGHT_MAX: usize = 1024;

/// The state that all Kafka connections share.
#[derive(Debug)]
pub(super) struct KafkaProxy {
    recorder: Arc<Recorder>,
    decoder: Decoder,
}

impl KafkaProxy {
    pub(super) fn new(recorder: Arc<Recorder>) -> Self {
        Self { recorder, decoder: Decoder::default() }
    }

    /// Forwards one connection of the program to the node at `address`.
    pub(super) async fn serve(
        self: Arc<Self>,
        mut program: TcpStream,
        endpoint: Endpoint,
        address: String,
    ) {
        let Ok(mut node) = testbed::connect(address).await else {
            return self.recorder.begin(endpoint, Operation::default()).finish(End::Cut);
        };
        let (from_program, to_program) = program.split();
        let (from_node, to_node) = node.split();
        let (sent, mut unanswered) = mpsc::channel(IN_FLIGHT_MAX);
        let end = tokio::select! {
            end = self.forward_requests(from_program, to_node, endpoint, sent) => end,
            end = self.forward_responses(from_node, to_program, &mut unanswered) => end,
        };
        while let Ok((pending, _)) = unanswered.try_recv() {
            pending.finish(end);
        }
    }

    async fn forward_requests(
        &self,
        program: ReadHalf<'_>,
        node: WriteHalf<'_>,
        endpoint: Endpoint,
        sent: mpsc::Sender<(Pending, Expected)>,
    ) -> End {
        let mut program = FramedRead::new(program, codec());
        let mut node = FramedWrite::new(node, codec());
        while let Some(Ok(frame)) = program.next().await {
            let frame = frame.freeze();
            let (operation, expected) = self.decoder.request(frame.clone());
            let mut pending = self.recorder.begin(endpoint, operation);
            if let Some(end) = pending.loss(Message::Request) {
                pending.finish(end);
                return end;
            }
            match expected {
                Some(expected) => {
                    sent.send((pending, expected)).await.expect("the receiver outlives this call");
                }
                None => pending.finish(End::Answered),
            }
            if node.send(frame).await.is_err() {
                return End::Cut;
            }
        }
        End::Abandoned
    }

    async fn forward_responses(
        &self,
        node: ReadHalf<'_>,
        program: WriteHalf<'_>,
        unanswered: &mut mpsc::Receiver<(Pending, Expected)>,
    ) -> End {
        let mut node = FramedRead::new(node, codec());
        let mut program = FramedWrite::new(program, codec());
        while let Some(Ok(frame)) = node.next().await {
            let frame = frame.freeze();
            if let Ok((mut pending, expected)) = unanswered.try_recv() {
                self.decoder.response(&expected, frame.clone(), pending.operation());
                let end = pending.loss(Message::Response).unwrap_or(End::Answered);
                pending.finish(end);
                if end != End::Answered {
                    return end;
                }
            }
            if program.send(frame).await.is_err() {
                return End::Abandoned;
            }
        }
        End::Cut
    }
}

fn codec() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(MESSAGE_BYTES_MAX).new_codec()
}
