//! Programs and data of earlier releases keep working. `tests/releases/README.md` describes the
//! fixtures.

mod capture;
mod contents;
mod copies;
mod data;
mod deployment;
mod interface;
mod level_five;
mod level_six;
mod lost_packs;
mod names;
mod ports;
mod rust_api;
mod security;
mod unfinished;
