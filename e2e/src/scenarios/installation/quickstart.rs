//! Runs the commands in docs/quickstart.md and docs/tutorial.md, and compares their output with the page.

use std::fmt::Write;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::command::Command;
use crate::kubectl::Kubectl;
use crate::machine::packages;
use crate::paths::Paths;
use crate::stage::Stage;

const QUICKSTART: &str = "docs/quickstart.md";
const TUTORIAL: &str = "docs/tutorial.md";
/// The section that all others need.
const SETUP: &str = "Before you start";
const FIRST_KIND: &str = "SyncCluster";
const DEADLINE: Duration = Duration::from_mins(15);

pub(super) async fn first_kind(stage: Stage) -> Result<()> {
    run(&stage, &Paths::find()?, QUICKSTART, |section| section == FIRST_KIND).await
}

pub(super) async fn other_kinds(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    packages::install(&paths, packages::QUICKSTART).await?;
    packages::install(&paths, packages::MARIADB_CLIENT).await?;
    run(&stage, &paths, QUICKSTART, |section| section != FIRST_KIND).await
}

pub(super) async fn tutorial(stage: Stage) -> Result<()> {
    let paths = Paths::find()?;
    packages::install(&paths, &[("python3", "python3-venv")]).await?;
    run(&stage, &paths, TUTORIAL, |_| true).await
}

/// An `sh` block, and the `text` block after it.
#[derive(Debug, Default, PartialEq, Eq)]
struct Step {
    /// The heading of level 2 above it.
    section: String,
    commands: String,
    output: String,
    /// The output is marked `text fails`.
    fails: bool,
}

/// Runs the steps of these sections in one shell that stops at the first error.
async fn run(stage: &Stage, paths: &Paths, file: &str, is_wanted: fn(&str) -> bool) -> Result<()> {
    let page =
        std::fs::read_to_string(paths.checkout().join(file)).with_context(|| format!("read {file}"))?;
    let mut steps = steps(&page);
    steps.retain(|step| step.section == SETUP || is_wanted(&step.section));
    ensure!(steps.iter().any(|step| step.section != SETUP), "{file} has no commands for this scenario");
    // Another program on a forwarded port would respond instead.
    for port in steps.iter().flat_map(forwarded_ports) {
        TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .with_context(|| format!("port {port} of this machine is in use"))?;
    }
    let kubectl = Kubectl::for_stage(paths, stage).await?;
    let outputs = paths.output().join("quickstart").join(&stage.namespace);
    std::fs::remove_dir_all(&outputs).ok();
    std::fs::create_dir_all(&outputs)?;
    let bash = Command::new("bash").args(["-euo", "pipefail", "-c", &script(&steps)?]);
    let bash = bash.env("KUBECONFIG", kubectl.config()).env("OUTPUTS", &outputs).dir(paths.checkout());
    let ended = bash.deadline(DEADLINE).logged(&paths.logs().join("quickstart.log")).await;
    let printed = |at: usize| std::fs::read_to_string(outputs.join(at.to_string())).ok();
    let ran: Vec<_> = steps.iter().zip((0..).map_while(printed)).collect();
    for (Step { commands, output, .. }, printed) in &ran {
        ensure!(shows(printed, output), "{commands}printed\n{printed}\nbut {file} shows\n{output}");
    }
    let last = ran.last().map(|(step, printed)| format!("{}printed\n{printed}", step.commands));
    ended.context(last.unwrap_or_default())
}

/// Writes the output of each step into its own file.
fn script(steps: &[Step]) -> Result<String> {
    let mut script = "trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n".to_owned();
    for (at, step) in steps.iter().enumerate() {
        let block = format!("{{\n{}}} >\"$OUTPUTS/{at}\" 2>&1", step.commands);
        if step.fails {
            writeln!(script, "if {block}; then exit 1; fi")?;
        } else {
            writeln!(script, "{block}")?;
        }
        // A person waits for this line, too.
        for port in forwarded_ports(step) {
            writeln!(
                script,
                "until grep -q '^Forwarding.*:{port} ' \"$OUTPUTS/{at}\"; do kill -0 $!; sleep 0.1; done"
            )?;
        }
    }
    Ok(script)
}

/// The local port of each `kubectl port-forward SERVICE PORT`.
fn forwarded_ports(step: &Step) -> impl Iterator<Item = u16> {
    let commands = step.commands.split("kubectl port-forward ").skip(1);
    commands.filter_map(|arguments| arguments.split([' ', ':']).nth(1)?.parse().ok())
}

/// Whether the lines of the page occur in this order. `…` stands for any text, and the width of spaces does not matter.
fn shows(printed: &str, page: &str) -> bool {
    let spaced = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let printed = spaced(printed);
    let mut pieces = page.split(['…', '\n']).map(spaced);
    pieces.try_fold(printed.as_str(), |rest, piece| Some(rest.split_once(&piece)?.1)).is_some()
}

fn steps(page: &str) -> Vec<Step> {
    let (mut steps, mut section) = (Vec::<Step>::new(), "");
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        section = line.strip_prefix("## ").unwrap_or(section);
        let Some(language) = line.strip_prefix("```") else { continue };
        let text = lines.by_ref().take_while(|line| *line != "```").flat_map(|line| [line, "\n"]).collect();
        match (language, steps.last_mut()) {
            ("sh", _) => steps.push(Step { section: section.to_owned(), commands: text, ..Step::default() }),
            ("text" | "text fails", Some(step)) => (step.output, step.fails) = (text, language != "text"),
            _ => {}
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_paired_with_their_section_and_output() {
        let page = "## One\n```sh\na\nb\n```\n```shell\nno\n```\n## Two\n### Part\n```sh\nc\n```\n```text fails\nd\n```\n";
        let first = Step { section: "One".into(), commands: "a\nb\n".into(), ..Step::default() };
        let second =
            Step { section: "Two".into(), commands: "c\n".into(), output: "d\n".into(), fails: true };
        assert_eq!(steps(page), [first, second]);
    }

    #[test]
    fn output_matches_only_in_order() {
        let printed = "NAME   READY\ndemo   True    5/5   21s\n";
        assert!(shows(printed, "NAME READY\ndemo True … 21s\n"));
        for other in ["demo False", "demo True 3/3", "demo\nNAME", "21s … 5/5"] {
            assert!(!shows(printed, other), "{other}");
        }
    }
}
