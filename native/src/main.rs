//! Entry point of the `skylark` binary.

use std::process::ExitCode;

/// Replaces musl's allocator, which has one lock. With glibc, mimalloc reduces send throughput by 5 to 6%.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    skylark::cli::main()
}
