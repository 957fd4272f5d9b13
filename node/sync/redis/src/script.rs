//! Runs a Lua script on one key. `script/sandbox.lua` lists what a script can use.

mod bytecode;
mod interpreter;
mod kept;
mod random;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mlua::{Lua, LuaString, Value};
use sha1::{Digest, Sha1};

use crate::command::{Command, Kind};
use crate::operation::Slot;
use crate::purpose::{Miss, may_be_scripted_lock};
use crate::{REPLY_BYTES_MAX, Reply};
use interpreter::Interpreter;
pub use kept::keep_interpreter;
use random::Random;

pub const SOURCE_BYTES_MAX: usize = 64 << 10;
const STEPS_MAX: u32 = 10_000_000;
pub const TIME_MAX: Duration = Duration::from_secs(2);
/// The limit for nested tables in a reply. Protobuf allows 100 levels, and needs two for each.
const DEPTH_MAX: usize = 32;

/// The name of a script for `EVALSHA`.
pub fn digest(source: &[u8]) -> String {
    hex::encode(Sha1::digest(source))
}

/// Compiles the script without running it.
pub fn check(source: &[u8]) -> Result<(), Reply> {
    let compiled = interpreter::empty().and_then(|lua| bytecode::script(&lua, source).map(drop));
    compiled.map_err(|error| failure(&error))
}

/// `began`: the start of the time limit. A script that exceeds a limit changes nothing. After any other error, the
/// changes before it remain, as in Redis.
pub fn run(source: &[u8], key: Option<(&Bytes, &mut Slot)>, arguments: &[Bytes], began: Instant) -> Reply {
    run_and_trace(source, key, arguments, began).0
}

/// Also returns whether the script has created its key after reading that it was missing.
pub(crate) fn run_and_trace(
    source: &[u8],
    key: Option<(&Bytes, &mut Slot)>,
    arguments: &[Bytes],
    began: Instant,
) -> (Reply, bool) {
    let (key, slot) = key.unzip();
    let new_run = || Rc::new(Run::new(key.cloned(), slot.as_deref().cloned().unwrap_or_default(), began));

    let mut run = new_run();
    let outcome = kept::execute(&run, source, arguments).unwrap_or_else(|| {
        run = new_run();
        Interpreter::new()?.execute_once(&run, source, arguments)
    });

    match outcome {
        Ok(reply) => {
            let Some((key, slot)) = key.zip(slot) else { return (reply, false) };
            let miss = run.miss.get();
            let is_new = std::mem::replace(slot, run.slot.take()).value.is_none() || miss != Miss::None;
            let Some(value) = slot.value.as_ref().filter(|_| is_new) else { return (reply, false) };
            slot.becomes_durable |= may_be_scripted_lock(key, value, miss);
            (reply, miss != Miss::None)
        }
        Err(error) => (failure(&error), false),
    }
}

/// The state of one call outside of Lua. Dropping it undoes the call.
struct Run {
    key: Option<Bytes>,
    slot: RefCell<Slot>,
    steps: Cell<u32>,
    miss: Cell<Miss>,
    began: Instant,
    random: RefCell<Random>,
    /// The script has caught an error that a new interpreter might not have raised.
    needs_new_interpreter: Cell<bool>,
}

impl Run {
    fn new(key: Option<Bytes>, slot: Slot, began: Instant) -> Self {
        Self {
            key,
            slot: RefCell::new(slot),
            steps: Cell::new(0),
            miss: Cell::default(),
            began,
            random: RefCell::default(),
            needs_new_interpreter: Cell::new(false),
        }
    }

    /// The script may not catch these errors.
    fn check(&self) -> mlua::Result<()> {
        if self.needs_new_interpreter.get() {
            return Err(mlua::Error::MemoryError(String::new()));
        }
        if self.steps.get() > STEPS_MAX || self.began.elapsed() > TIME_MAX {
            let seconds = TIME_MAX.as_secs();
            return Err(mlua::Error::runtime(format!(
                "a script may take at most {STEPS_MAX} steps and {seconds} s"
            )));
        }
        Ok(())
    }

    fn command(&self, mut arguments: Vec<Bytes>) -> Result<Reply, Reply> {
        // A script has one key, and for one key these commands are the same.
        if let [name, _, _] = &mut arguments[..]
            && name.eq_ignore_ascii_case(b"msetnx")
        {
            *name = "setnx".into();
        }

        let command = Command::of(&arguments).map_err(|unknown| {
            match arguments.first().and_then(|name| Command::named(name)) {
                Some(_) => Reply::error("Wrong number of args calling Redis command from script"),
                None => unknown,
            }
        })?;
        if command.name == "time" {
            return Ok(Reply::time());
        }
        if !matches!(command.kind, Kind::Key | Kind::Keys(..)) {
            return Err(Reply::error(format!(
                "This Redis command is not allowed from script: {}",
                command.name
            )));
        }
        let (steps, combine) = command.split(arguments)?;
        if steps.iter().any(|step| Some(step.key()) != self.key.as_deref()) {
            return Err(Reply::unsupported("a script can use only the key KEYS[1]"));
        }
        let mut slot = self.slot.borrow_mut();
        if slot.value.is_none() && (!command.writes || command.name.starts_with("get")) {
            let miss = if command.name.ends_with("exists") { Miss::ByExists } else { Miss::ByReading };
            self.miss.set(self.miss.get().max(miss));
        }
        Ok(combine.apply(steps.iter().map(|step| slot.apply(step)).collect()))
    }
}

fn to_lua(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    if let Some(text) = reply.as_double() {
        return lua.create_string(text).map(Value::String);
    }
    Ok(match reply {
        Reply::Nil(()) => Value::Boolean(false),
        Reply::Integer(number) => Value::Integer(number),
        Reply::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        Reply::Status(text) => Value::Table(lua.create_table_from([("ok", text)])?),
        Reply::Error(text) => Value::Table(lua.create_table_from([("err", text)])?),
        Reply::Array(list) | Reply::Map(list) | Reply::Pairs(list) => {
            let table = lua.create_table()?;
            for item in list.into_replies() {
                table.raw_push(to_lua(lua, item)?)?;
            }
            Value::Table(table)
        }
    })
}

/// `bytes`: the size of the reply so far.
fn from_lua(value: &Value, depth: usize, bytes: &mut usize) -> mlua::Result<Reply> {
    if depth > DEPTH_MAX || *bytes > REPLY_BYTES_MAX {
        return Err(mlua::Error::runtime(format!("a reply may have at most 8 MiB and {DEPTH_MAX} levels")));
    }
    let reply = match value {
        Value::Boolean(true) => Reply::Integer(1),
        Value::Integer(number) => Reply::Integer(*number),
        #[expect(clippy::cast_possible_truncation, reason = "as in Redis")]
        Value::Number(number) => Reply::Integer(*number as i64),
        Value::String(text) => Reply::bulk(text.as_bytes().to_vec()),
        Value::Table(table) => match (table.raw_get::<Value>("err")?, table.raw_get::<Value>("ok")?) {
            (Value::String(text), _) => Reply::Error(line(&text)),
            (_, Value::String(text)) => Reply::Status(line(&text)),
            _ => {
                *bytes += size_of::<Reply>();
                let items = table.sequence_values::<Value>().map(|item| from_lua(&item?, depth + 1, bytes));
                return items.collect::<mlua::Result<_>>().map(Reply::Array);
            }
        },
        _ => Reply::NIL,
    };
    *bytes += reply.size_bytes();
    Ok(reply)
}

fn line(text: &LuaString) -> String {
    let text = text.as_bytes();
    String::from_utf8_lossy(&text[..text.len().min(4096)]).into_owned()
}

fn failure(error: &mlua::Error) -> Reply {
    match error {
        mlua::Error::CallbackError { cause, .. } => failure(cause),
        mlua::Error::MemoryError(_) => Reply::error("a script may use at most 16 MiB"),
        mlua::Error::SyntaxError { message, .. } => {
            Reply::error(format!("Error compiling script (new function): {message}"))
        }
        mlua::Error::RuntimeError(message) => Reply::error(message),
        other => Reply::error(other),
    }
}
