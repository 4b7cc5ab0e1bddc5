//! The `ottla` binary. The implementation is in the library, so that it is compiled only once; see
//! `ottla::main`.

use std::process::ExitCode;

/// The C library's allocator used an eighth of a node's time under single-record writes, so
/// mimalloc replaces it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    ottla::main()
}
