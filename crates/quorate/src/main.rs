//! Entry point of the `quorate` binary; the implementation is in the library.

/// Calls are made of many small pieces of memory, allocated and freed on different threads: with the
/// system's allocator a call costs the servers up to a fifth more (`make bench-etcd`).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    // Read here and not in the library, so that a commit compiles this file alone again.
    let given = option_env!("BUILD_COMMIT").filter(|commit| !commit.is_empty());
    quorate::main(given.or(option_env!("CHECKOUT_COMMIT")))
}
