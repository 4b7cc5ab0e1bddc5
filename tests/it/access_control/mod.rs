//! Authentication and authorization have no gaps: caches, revocation, tokens and terminal output.
