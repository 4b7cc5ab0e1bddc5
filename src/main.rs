//! The `ottla` command. All of it is compiled in the library, once; see `ottla::main`.

use std::process::ExitCode;

/// The C library's allocator took an eighth of a node's time under single records.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    ottla::main()
}
