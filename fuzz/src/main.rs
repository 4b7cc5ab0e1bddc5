//! Coverage-guided fuzzing of every decoder. `.ci/fuzz` builds and runs this program, and `docs/internals/fuzzing.md` has the
//! results.
//!
//! ```text
//!   kafka     Kafka protocol messages                 disk      segments and the journal
//!   batches   record batches and their codecs         machines  commands and checkpoints
//!   json      records in HTTP bodies, JSON keys       logins    passwords, tokens, certificates, settings
//!   peers     frames, calls and Raft messages         memory    memory bounds for decoders
//! ```
//!
//! The environment variable `DECODER` selects the target. If it is unset, the program lists the targets.
#![no_main]

mod batches;
mod disk;
mod files;
#[cfg(feature = "server")]
mod http;
mod json;
mod kafka;
#[cfg(feature = "server")]
mod logins;
#[cfg(feature = "server")]
mod machines;
mod memory;
mod peers;

use libfuzzer_sys::fuzz_target;
use std::sync::OnceLock;

/// The name of a fuzz target and the function that processes one input.
type Decoder = (&'static str, fn(&[u8]));

const DECODERS: &[Decoder] = &[
    ("kafka-requests", kafka::requests),
    ("kafka-responses", kafka::responses),
    ("kafka-members", kafka::members),
    ("batches", batches::batches),
    ("codecs", batches::codecs),
    ("json-spelling", json::spelling),
    ("peer-frames", peers::frames),
    ("peer-messages", peers::messages),
    ("segments", disk::segments),
    ("journal", disk::journal),
    #[cfg(feature = "server")]
    ("json-bodies", http::bodies),
    #[cfg(feature = "server")]
    ("http-streams", http::streams),
    #[cfg(feature = "server")]
    ("broker-calls", peers::calls),
    #[cfg(feature = "server")]
    ("metadata", machines::metadata),
    #[cfg(feature = "server")]
    ("coordinator", machines::coordinator),
    #[cfg(feature = "server")]
    ("partition", machines::partition),
    #[cfg(feature = "server")]
    ("checkpoints", machines::checkpoints),
    #[cfg(feature = "server")]
    ("sasl", logins::sasl),
    #[cfg(feature = "server")]
    ("tokens", logins::tokens),
    #[cfg(feature = "server")]
    ("certificates", logins::certificates),
    #[cfg(feature = "server")]
    ("settings", logins::settings),
];

static CHOSEN: OnceLock<Decoder> = OnceLock::new();

fn choose() {
    let name = std::env::var("DECODER").unwrap_or_default();
    let Some(decoder) = DECODERS.iter().find(|(known, _)| *known == name) else {
        DECODERS.iter().for_each(|(name, _)| println!("{name}"));
        std::process::exit(i32::from(!name.is_empty()));
    };
    CHOSEN.get_or_init(|| *decoder);
}

fuzz_target!(init: choose(), |input: &[u8]| {
    let (_, attack) = CHOSEN.get().expect("the target is selected before the first input");
    attack(input);
});
