//! Tests the README's example without Kubernetes: runs its commands and compares the output.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quartet_client::SyncClient;
use serde_json::Value;

use crate::checks::with_dev;
use crate::command::Command;
use crate::paths::Paths;
use crate::wait::until;

const READY: Duration = Duration::from_mins(1);
/// The command in the README, followed by its arguments.
const RUN: &str = "cargo run --bin quartet-node -- dev";
const MEMBER: &str = "http://127.0.0.1:8101";

pub async fn check(paths: &Paths, profile: &str) -> Result<()> {
    let page = std::fs::read_to_string(paths.checkout().join("README.md")).context("read README.md")?;
    let arguments = page.lines().find_map(|line| line.strip_prefix(RUN));
    let arguments = arguments.with_context(|| format!("README.md does not contain `{RUN}`"))?;
    let (request, documented) = request_and_answer(&page).context("README.md contains no curl example")?;
    with_dev(paths, profile, "readme", arguments, async {
        let member = SyncClient::new(MEMBER)?;
        until("the members to be ready", READY, async || {
            ensure!(member.is_ready().await?, "not ready");
            Ok(())
        })
        .await?;
        let answer = Command::new("bash").args(["-c", &request]).text().await?;
        let same = normalized(&answer)? == normalized(&documented)?;
        ensure!(same, "README.md shows\n{documented}\nbut the response is\n{answer}");
        Ok(())
    })
    .await
}

/// Finds the block that begins with curl: a command of several lines, then its output.
fn request_and_answer(page: &str) -> Option<(String, String)> {
    let from = page.find("\ncurl ")? + 1;
    let block = page.get(from..)?.split("\n```").next()?;
    let (request, answer) = block.split_once("\n{")?;
    Some((request.to_owned(), format!("{{{answer}")))
}

/// Checks and removes the fencing token and the remaining time, which differ in each response.
fn normalized(answer: &str) -> Result<Value> {
    let mut value: Value = serde_json::from_str(answer).with_context(|| format!("not JSON: {answer}"))?;
    for (field, least) in [("fencing_token", 1), ("expires_in_ms", 50_000)] {
        let number = value[field].as_u64().with_context(|| format!("no {field}: {answer}"))?;
        ensure!(number >= least, "{field} is {number}");
        value[field] = Value::Null;
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_and_the_answer_are_found() {
        let page = "```\nother\n```\n\n```\ncurl -s url \\\n  -d '{}'\n{\"a\":1}\n```\nmore\n```\n{}\n```\n";
        let (request, answer) = request_and_answer(page).unwrap();
        assert_eq!((request.as_str(), answer.as_str()), ("curl -s url \\\n  -d '{}'", "{\"a\":1}"));
    }

    #[test]
    fn only_token_and_time_may_differ() {
        let answer = |token: u64, resource: &str| {
            format!(r#"{{"resource":"{resource}","fencing_token":{token},"expires_in_ms":60000}}"#)
        };
        assert_eq!(normalized(&answer(5, "r")).unwrap(), normalized(&answer(9, "r")).unwrap());
        assert_ne!(normalized(&answer(5, "r")).unwrap(), normalized(&answer(5, "s")).unwrap());
        assert!(normalized("{}").is_err());
    }
}
