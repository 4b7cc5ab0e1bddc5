//! Frame decoding entry point for the fuzzer.

use super::frame::{Decoder, Message, Packer};

/// Decodes the frames of `stream` in reads of `step` bytes. Returns each frame re-encoded, and the error that stopped
/// decoding, if any.
pub fn frames(stream: &[u8], step: usize) -> (Vec<Vec<u8>>, Option<String>) {
    let (mut decoder, mut frames) = (Decoder::default(), Vec::new());
    for piece in stream.chunks(step) {
        decoder.room().extend_from_slice(piece);
        loop {
            let frame = match decoder.next_frame() {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) => return (frames, Some(error.to_string())),
            };
            let mut packer = Packer::default();
            for message in frame {
                match message {
                    Ok(Message { class, kind, group, correlation, body }) => {
                        let body = vec![body];
                        packer.push(&Message { class, kind, group, correlation, body });
                    }
                    Err(error) => return (frames, Some(error.to_string())),
                }
            }
            frames.push(packer.finish().concat());
        }
    }
    (frames, None)
}
