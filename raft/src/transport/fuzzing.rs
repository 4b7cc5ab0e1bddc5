//! Frame decoding entry point for the fuzzer.

use super::frame::{FrameBuilder, FrameDecoder, Message};

/// Decodes the frames of `stream` in reads of `step` bytes. Returns each frame re-encoded, and the
/// error that stopped decoding, if any.
pub fn frames(stream: &[u8], step: usize) -> (Vec<Vec<u8>>, Option<String>) {
    let mut decoder = FrameDecoder::default();
    let mut frames = Vec::new();
    for chunk in stream.chunks(step) {
        decoder.read_buffer().extend_from_slice(chunk);
        loop {
            let frame = match decoder.next_frame() {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) => return (frames, Some(error.to_string())),
            };
            let mut builder = FrameBuilder::default();
            for message in frame {
                match message {
                    Ok(Message { role, kind, group, correlation, body }) => {
                        let body = vec![body];
                        builder.push(&Message { role, kind, group, correlation, body });
                    }
                    Err(error) => return (frames, Some(error.to_string())),
                }
            }
            frames.push(builder.finish().concat());
        }
    }
    (frames, None)
}
