//! The tools' binary; everything is in the library beside it.

/// The allocator of `quorate`: time that callers wait for memory would count as latency of the servers.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    quorate_lab::main()
}
