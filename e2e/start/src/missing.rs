//! One message for all that a command needs and cannot install.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Debug, Default)]
pub struct Missing {
    /// Each is a line of the message.
    pub others: Vec<String>,
    pub packages: BTreeSet<&'static str>,
    /// The missing tools, by the program that would install them.
    pub tools: BTreeMap<&'static str, BTreeSet<&'static str>>,
}

impl Missing {
    pub fn is_empty(&self) -> bool {
        self.others.is_empty() && self.packages.is_empty() && self.tools.is_empty()
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |names: &BTreeSet<&str>| names.iter().copied().collect::<Vec<_>>().join(", ");

        write!(out, "this command needs what this machine lacks:")?;
        for line in &self.others {
            write!(out, "\n  - {line}")?;
        }
        for (installer, tools) in &self.tools {
            write!(
                out,
                "\n  - in PATH: {} (with {installer} in PATH, this command installs them)",
                list(tools)
            )?;
        }
        if !self.packages.is_empty() {
            write!(out, "\n  - packages, by their names in Debian: {}", list(&self.packages))?;
        }
        Ok(())
    }
}
