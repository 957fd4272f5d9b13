//! Reads the subcommands and flags of a program from its `--help`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::command::Command;

/// What a release tells its users, and what its chart and operator pass to the programs.
const USES: [&str; 5] = ["README.md", "docs", "examples", "charts", "operator/src"];
/// This file declares the operator's own flags, which does not make them known.
const DECLARATIONS: &str = "operator/src/args.rs";

#[derive(Debug, Default)]
pub(super) struct Help {
    subcommands: Vec<String>,
    /// By their long names.
    flags: BTreeMap<String, Flag>,
    required: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct Flag {
    /// Its short and long names, and its variable.
    names: BTreeSet<String>,
    default: Option<String>,
    choices: BTreeSet<String>,
}

/// The words in the [`USES`] of a source tree. Only a flag that is among them, or whose variable is, must stay.
pub(super) fn known_words(source: &Path) -> Result<BTreeSet<String>> {
    let mut words = BTreeSet::new();
    let mut open = USES.map(|name| source.join(name)).to_vec();
    while let Some(path) = open.pop() {
        if path.is_dir() {
            for entry in std::fs::read_dir(path)? {
                open.push(entry?.path());
            }
        } else if !path.ends_with(DECLARATIONS) {
            let bytes = std::fs::read(&path).with_context(|| format!("read {}", path.display()))?;
            let text = String::from_utf8_lossy(&bytes);
            let all = text.split(|sign: char| !sign.is_ascii_alphanumeric() && !"-_".contains(sign));
            words.extend(all.map(str::to_owned));
        }
    }
    Ok(words)
}

/// The keys are the subcommands, such as ` lock run`.
pub(super) async fn read(program: &Path) -> Result<BTreeMap<String, Help>> {
    let (mut all, mut open) = (BTreeMap::new(), vec![String::new()]);
    while let Some(command) = open.pop() {
        let text = Command::new(program).args(command.split_whitespace()).arg("-h").text().await?;
        // The defaults of images contain the version.
        let version = Command::new(program).arg("--version").text().await?;
        let help = parse(&text.replace(version.split_whitespace().last().unwrap_or("VERSION"), "VERSION"));
        ensure!(help.flags.contains_key("--help"), "cannot read this help:\n{text}");
        open.extend(help.subcommands.iter().map(|name| format!("{command} {name}")));
        all.insert(command, help);
    }
    Ok(all)
}

/// `known`: see [`known_words`].
pub(super) fn breaks(
    old: &BTreeMap<String, Help>,
    new: &BTreeMap<String, Help>,
    known: &BTreeSet<String>,
) -> Vec<String> {
    let mut breaks = Vec::new();
    for (command, was) in old {
        let Some(is) = new.get(command) else {
            breaks.push(format!("{command}: removed"));
            continue;
        };
        for (name, flag) in was.flags.iter().filter(|(_, flag)| !flag.names.is_disjoint(known)) {
            compare(&format!("{command} {name}"), flag, is.flags.get(name), &mut breaks);
        }
        breaks
            .extend(is.required.difference(&was.required).map(|name| format!("{command}: requires {name}")));
    }
    breaks
}

fn compare(place: &str, old: &Flag, new: Option<&Flag>, breaks: &mut Vec<String>) {
    let Some(new) = new else {
        breaks.push(format!("{place}: removed"));
        return;
    };

    let missing = old.names.difference(&new.names).chain(old.choices.difference(&new.choices));
    breaks.extend(missing.map(|word| format!("{place}: lacks {word}")));
    if let Some(default) = &old.default
        && new.default != old.default
    {
        breaks.push(super::changed_default(place, default, new.default.as_deref().unwrap_or("missing")));
    }
}

fn parse(text: &str) -> Help {
    let (mut help, mut section, mut name) = (Help::default(), "", "");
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
            // A line without names continues the description of the last flag.
            let names: Vec<_> = words.take_while(|word| indent <= 6 && word.starts_with('-')).collect();
            name = names.last().unwrap_or(&name);
            let flag = help.flags.entry(name.to_owned()).or_default();
            flag.names.extend(names.into_iter().map(str::to_owned));
            flag.read_notes(line);
        }
    }
    help
}

impl Flag {
    /// Notes are like `[env: QUARTET_MODE=]`, `[default: a]` and `[possible values: a, b]`.
    fn read_notes(&mut self, line: &str) {
        for (kind, value) in
            line.split('[').skip(1).filter_map(|rest| rest.split_once(']')?.0.split_once(": "))
        {
            match kind {
                "env" => self.names.extend(value.split('=').next().map(str::to_owned)),
                "default" => self.default = Some(value.to_owned()),
                _ => self.choices.extend(value.split(", ").map(str::to_owned)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    fn helps(flag: Arg) -> BTreeMap<String, Help> {
        let mut command = clap::Command::new("program").arg(flag).subcommand(clap::Command::new("run"));
        BTreeMap::from([(String::new(), parse(&command.render_help().to_string()))])
    }

    fn breaks(old: &BTreeMap<String, Help>, new: &BTreeMap<String, Help>) -> Vec<String> {
        super::breaks(old, new, &["--mode", "QUARTET_PASSED"].map(String::from).into())
    }

    #[test]
    fn only_a_flag_that_is_known_by_its_name_or_variable_must_stay() {
        let internal = || Arg::new("internal").long("internal");
        let other = helps(Arg::new("other").long("other"));
        assert_eq!(breaks(&helps(internal().env("QUARTET_INTERNAL")), &other), [""; 0]);
        assert_eq!(breaks(&helps(internal().env("QUARTET_PASSED")), &other), [" --internal: removed"]);
    }

    #[test]
    fn the_manual_and_the_operator_make_flags_known() {
        let known = known_words(crate::paths::Paths::find().unwrap().checkout()).unwrap();
        assert!(known.contains("--peers") && known.contains("QUARTET_POSTGRES_BIN"));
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
