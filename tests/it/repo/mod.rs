//! Checks of the repository itself: dependency rules, examples and planted bugs.

pub mod cycles;
pub mod examples;
pub mod files;
pub mod layers;
pub mod sabotage;
