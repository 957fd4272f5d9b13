//! quartet-operator: parses the arguments and calls the library.

use std::process::ExitCode;

// musl's own allocator is slow under threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main]
async fn main() -> ExitCode {
    match quartet_operator::run::main(quartet_input::flags::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // `#` prints the causes in one line, without a backtrace.
            eprintln!("quartet-operator: {error:#}");
            ExitCode::FAILURE
        }
    }
}
