//! Checks of the repository itself: dependency rules, examples and planted bugs.

pub mod comments;
pub mod cycles;
pub mod dependencies;
pub mod errors;
pub mod examples;
pub mod files;
pub mod sabotage;
pub mod sources;
