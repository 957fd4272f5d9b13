//! Reads the subcommands and flags of a program from its `--help`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Result, ensure};

use crate::command::Command;

#[derive(Debug, Default)]
pub(super) struct Help {
    subcommands: Vec<String>,
    /// The flags, and each flag with its variable, its default and its choices.
    offered: BTreeSet<String>,
    required: BTreeSet<String>,
}

/// The keys are the subcommands, such as ` lock run`.
pub(super) async fn read(program: &Path) -> Result<BTreeMap<String, Help>> {
    let (mut all, mut open) = (BTreeMap::new(), vec![String::new()]);
    while let Some(command) = open.pop() {
        let text = Command::new(program).args(command.split_whitespace()).arg("-h").text().await?;
        // The defaults of images contain the version.
        let version = Command::new(program).arg("--version").text().await?;
        let help = parse(&text.replace(version.split_whitespace().last().unwrap_or("VERSION"), "VERSION"));
        ensure!(help.offered.contains("--help"), "cannot read this help:\n{text}");
        open.extend(help.subcommands.iter().map(|name| format!("{command} {name}")));
        all.insert(command, help);
    }
    Ok(all)
}

pub(super) fn breaks(old: &BTreeMap<String, Help>, new: &BTreeMap<String, Help>) -> Vec<String> {
    let mut breaks = Vec::new();
    for (command, was) in old {
        let Some(is) = new.get(command) else {
            breaks.push(format!("{command}: removed"));
            continue;
        };
        breaks.extend(was.offered.difference(&is.offered).map(|it| format!("{command}: lacks {it}")));
        breaks.extend(is.required.difference(&was.required).map(|it| format!("{command}: requires {it}")));
    }
    breaks
}

fn parse(text: &str) -> Help {
    let (mut help, mut section, mut flag) = (Help::default(), "", "");
    for line in text.lines() {
        let mut words = line.split_whitespace().map(|word| word.trim_end_matches(','));
        let indent = line.len() - line.trim_start().len();
        if line.starts_with("Usage:") {
            help.required.extend(words.filter(|word| word.starts_with(['-', '<'])).map(str::to_owned));
        } else if indent == 0 {
            section = line;
        } else if section == "Commands:" {
            help.subcommands
                .extend(words.next().filter(|name| indent == 2 && *name != "help").map(str::to_owned));
        } else {
            for name in words.take_while(|word| indent <= 6 && word.starts_with('-')) {
                flag = name;
                help.offered.insert(name.to_owned());
            }
            let notes = line.split('[').skip(1).filter_map(|rest| rest.split_once(']')?.0.split_once(": "));
            for (kind, values) in notes {
                help.offered.extend(values.split(", ").map(|value| format!("{flag} [{kind}: {value}]")));
            }
        }
    }
    help
}

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    fn helps(flag: Arg) -> BTreeMap<String, Help> {
        let mut command = clap::Command::new("program").arg(flag).subcommand(clap::Command::new("run"));
        BTreeMap::from([(String::new(), parse(&command.render_help().to_string()))])
    }

    #[test]
    fn a_flag_keeps_its_names_its_default_and_its_choices() {
        let plain = || Arg::new("mode").long("mode").short('m').env("QUARTET_MODE").value_parser(["a", "b"]);
        let flag = || plain().default_value("a");
        assert_eq!(helps(flag())[""].subcommands, ["run"]);
        assert_eq!(
            breaks(&helps(flag()), &helps(flag().help("Other").value_parser(["a", "b", "c"]))),
            [""; 0]
        );
        for changed in [
            flag().long("other"),
            flag().short('o'),
            flag().env("QUARTET_OTHER"),
            flag().default_value("b"),
            flag().value_parser(["a"]),
        ] {
            assert!(!breaks(&helps(flag()), &helps(changed.clone())).is_empty(), "{changed:?}");
        }
        assert_eq!(breaks(&helps(plain()), &helps(plain().required(true)))[0], ": requires --mode");
        assert_eq!(breaks(&helps(flag()), &BTreeMap::new()), [": removed"]);
    }
}
