//! The data of every release opens, and the interface of the last one still exists.
//! `tests/releases/README.md` describes the fixtures.

mod capture;
mod contents;
mod copies;
mod data;
mod deployment;
mod idempotency_archive;
mod interface;
mod level_eight;
mod level_five;
mod level_seven;
mod level_six;
mod losses;
mod lost_packs;
mod ports;
mod recovered;
mod security;
mod unfinished;
