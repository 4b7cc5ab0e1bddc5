//! Soak tests: repeated runs that accumulate thousands of faults, over any number of invocations.
//!
//! ```text
//!   Goals ──── remaining faults ─────▶ Plan of the next run ──▶ run, check ──▶ Entry, a line of the file
//!     ▲                                                                            │
//!     └─────────────────────────── SoakResults (runs.ndjson) ◀─────────────────────┘
//! ```
//!
//! Each run is self-contained, with its own cluster, a schedule derived from its seed, and a
//! verdict. Only the plan for the next run depends on earlier results, so a soak test can be
//! stopped at any time and resumed later.

mod goals;
mod plan;
mod results;

pub use goals::{Goals, Progress};
pub use plan::{Intensity, Plan};
pub use results::{Entry, SoakResults, Totals};
