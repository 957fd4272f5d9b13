//! Entry point of `cargo e2e test` and `bench`.

use clap::Parser;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    quartet_setup::stop::exit_code(Box::pin(quartet_e2e::run(Parser::parse()))).await
}
