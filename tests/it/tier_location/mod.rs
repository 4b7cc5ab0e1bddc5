//! `--tier-location`: the setting, both kinds of location, and what operators and clients see when
//! one fails.

mod directory;
mod failures;
mod s3;
mod setting;
