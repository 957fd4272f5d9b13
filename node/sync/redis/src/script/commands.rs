//! Executes the commands that a script calls, on copies of its keys.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;

use super::Key;
use crate::command::{Command, Kind, Step};
use crate::operation::Slot;
use crate::purpose::Miss;
use crate::run::{Action, GROWTH_BYTES_MAX};
use crate::{Reply, multi_key};

#[derive(Default)]
pub(super) struct Keys {
    /// Each key as it is now, and how the script has learned that it was missing.
    pub(super) used: Vec<(Slot, Miss)>,
    /// The position of each name in `used`.
    positions: BTreeMap<Bytes, u32>,
    grown_bytes: isize,
    /// A command has failed that may work in Redis.
    pub(super) has_refused: bool,
}

impl Keys {
    pub(super) fn new(keys: &[Key]) -> Self {
        Self {
            used: keys.iter().map(|key| (key.slot.clone(), Miss::None)).collect(),
            positions: keys.iter().map(|key| key.name.clone()).zip(0..).collect(),
            ..Self::default()
        }
    }

    pub(super) fn have_grown_too_much(&self) -> bool {
        self.grown_bytes > GROWTH_BYTES_MAX.cast_signed()
    }

    pub(super) fn execute(&mut self, arguments: Vec<Bytes>) -> Result<Reply, Reply> {
        let command = match (Command::of(&arguments), arguments.first().and_then(|name| Command::named(name)))
        {
            (Ok(command), _) => command,
            (Err(_), Some(_)) => {
                return Err(Reply::error("Wrong number of args calling Redis command from script"));
            }
            (Err(unknown), None) => return Err(self.refuse(unknown)),
        };
        if command.needs_one_partition && self.used.iter().any(|(slot, _)| slot.refuses_lists) {
            let needs = "needs a cluster with partitions: 1, in which all members are upgraded";
            return Err(self.refuse(Reply::unsupported(format!("'{}' {needs}", command.name))));
        }

        match command.kind {
            Kind::Key | Kind::Keys(..) => {
                let (steps, combine) = command.split(arguments)?;
                let keys = self.positions_of(steps.iter().map(Step::key))?;
                Ok(combine.apply(
                    keys.into_iter().zip(&steps).map(|(key, step)| self.apply(key, command, step)).collect(),
                ))
            }
            Kind::MultiKey => {
                let step = Step { arguments };
                let keys = self.positions_of(multi_key::keys(&step)?.into_iter().map(|key| &**key))?;
                let apply =
                    |action: &Action| Ok::<_, Infallible>(self.apply(action.keys[0], command, &action.step));
                let Ok(reply) = multi_key::execute(&Action { keys, step, is_silent: false }, apply);
                Ok(reply)
            }
            _ if command.name == "time" => Ok(Reply::time()),
            _ => Err(self.refuse(Reply::error(format!(
                "This Redis command is not allowed from script: {}",
                command.name
            )))),
        }
    }

    /// `step` is a part of `command`.
    fn apply(&mut self, key: u32, command: &Command, step: &Step) -> Reply {
        let (slot, miss) = &mut self.used[key as usize];
        if slot.value.is_none() && (!command.writes || command.name.starts_with("get")) {
            *miss =
                (*miss).max(if command.name.ends_with("exists") { Miss::ByExists } else { Miss::ByReading });
        }

        let bytes_before = slot.value_bytes();
        let reply = slot.apply(step);
        self.grown_bytes += slot.value_bytes().cast_signed() - bytes_before.cast_signed();
        reply
    }

    fn positions_of<'a>(&mut self, names: impl Iterator<Item = &'a [u8]>) -> Result<Vec<u32>, Reply> {
        let positions: Option<_> = names.map(|name| self.positions.get(name).copied()).collect();
        positions.ok_or_else(|| self.refuse(Reply::unsupported("a script can use only the keys in KEYS")))
    }

    fn refuse(&mut self, error: Reply) -> Reply {
        self.has_refused = true;
        error
    }
}
