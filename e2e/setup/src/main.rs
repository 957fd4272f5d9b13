//! `cargo e2e` continues here after `quartet-start`.

use clap::Parser;

#[tokio::main]
async fn main() -> std::process::ExitCode {
    quartet_setup::stop::exit_code(Box::pin(quartet_setup::run(Parser::parse()))).await
}
