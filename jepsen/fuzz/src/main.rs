//! Coverage-guided fuzzing of every decoder. `.ci/fuzz` builds and runs this program, and
//! `docs/internals/fuzzing.md` describes the targets.
//!
//! ```text
//!   kafka     Kafka protocol messages                 disk         segments and the journal
//!   batches   record batches and their codecs         machines     commands and checkpoints
//!   http      request headers and produce bodies      auth         SASL, tokens, certificates, settings
//!   json      canonical JSON and timestamps           memory       memory bounds for decoders
//!   peers     frames, calls and Raft messages         memory_disk  an in-memory disk for recovery
//!   schemas   Avro, Protobuf and JSON Schema
//! ```
//!
//! The environment variable `DECODER` selects the target. If it is unset, the program lists the
//! targets.
#![no_main]

#[cfg(feature = "server")]
mod auth;
mod batches;
mod disk;
#[cfg(feature = "server")]
mod http;
mod json;
mod kafka;
#[cfg(feature = "server")]
mod machines;
mod memory;
mod memory_disk;
mod peers;
mod schemas;

use libfuzzer_sys::fuzz_target;
use std::sync::OnceLock;

/// The name of a fuzz target and the function that processes one input.
type Target = (&'static str, fn(&[u8]));

const TARGETS: &[Target] = &[
    ("kafka-requests", kafka::requests),
    ("kafka-responses", kafka::responses),
    ("kafka-members", kafka::members),
    ("batches", batches::batches),
    ("codecs", batches::codecs),
    ("json-spelling", json::canonicalization),
    ("peer-frames", peers::frames),
    ("peer-messages", peers::messages),
    ("segments", disk::segments),
    ("journal", disk::journal),
    ("avro", schemas::avro),
    ("protobuf", schemas::protobuf),
    ("definitions", schemas::definitions),
    #[cfg(feature = "server")]
    ("json-bodies", http::bodies),
    #[cfg(feature = "server")]
    ("http-streams", http::streams),
    #[cfg(feature = "server")]
    ("tickets", http::tickets),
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
    ("sasl", auth::sasl),
    #[cfg(feature = "server")]
    ("tokens", auth::tokens),
    #[cfg(feature = "server")]
    ("certificates", auth::certificates),
    #[cfg(feature = "server")]
    ("settings", auth::settings),
];

static SELECTED: OnceLock<Target> = OnceLock::new();

fn select_target() {
    let name = std::env::var("DECODER").unwrap_or_default();
    let Some(target) = TARGETS.iter().find(|(candidate, _)| *candidate == name) else {
        TARGETS.iter().for_each(|(name, _)| println!("{name}"));
        std::process::exit(i32::from(!name.is_empty()));
    };
    SELECTED.get_or_init(|| *target);
}

fuzz_target!(init: select_target(), |input: &[u8]| {
    let (_, run) = SELECTED.get().expect("the target is selected before the first input");
    run(input);
});
