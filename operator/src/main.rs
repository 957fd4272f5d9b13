//! quartet-operator. All code is in the library, so that `cargo e2e` can link it again as a static program.

// musl's own allocator is slow under threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    quartet_operator::main()
}
