//! Runs a Lua script, each time in a new interpreter. `script/sandbox.lua` lists what a script can use.

mod bytecode;
#[cfg(test)]
mod tests;

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mlua::debug::HookTriggers;
use mlua::{Function, IntoLuaMulti, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value, VmState};
use sha1::{Digest, Sha1};

use crate::command::{Command, Kind};
use crate::operation::Slot;
use crate::purpose::{Miss, may_be_scripted_lock};
use crate::request::REQUEST_BYTES_MAX;
use crate::{REPLY_BYTES_MAX, Reply};

pub const SOURCE_BYTES_MAX: usize = 64 << 10;
const MEMORY_BYTES_MAX: usize = 16 << 20;
const STEPS_MAX: u32 = 10_000_000;
const STEPS_PER_CHECK: u32 = 100;
pub const TIME_MAX: Duration = Duration::from_secs(2);
/// The limit for nested tables in a reply. Protobuf allows 100 levels, and needs two for each.
const DEPTH_MAX: usize = 32;
/// Lua's own message.
const NO_MEMORY: &[u8] = b"not enough memory";

/// The name of a script for `EVALSHA`.
pub fn digest(source: &[u8]) -> String {
    hex::encode(Sha1::digest(source))
}

/// Compiles the script without running it.
pub fn check(source: &[u8]) -> Result<(), Reply> {
    interpreter().and_then(|lua| bytecode::script(&lua, source).map(drop)).map_err(|error| failure(&error))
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
    let copy = RefCell::new(slot.as_deref().cloned().unwrap_or_default());
    let run = Rc::new(Run {
        key: key.cloned(),
        slot: copy,
        steps: Cell::new(0),
        began,
        miss: Cell::default(),
        fatal: OnceCell::new(),
    });
    match execute(&run, source, arguments) {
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

struct Run {
    key: Option<Bytes>,
    slot: RefCell<Slot>,
    steps: Cell<u32>,
    miss: Cell<Miss>,
    began: Instant,
    /// An error that the script may not catch.
    fatal: OnceCell<mlua::Error>,
}

impl Run {
    fn check(&self) -> mlua::Result<()> {
        if let Some(error) = self.fatal.get() {
            return Err(error.clone());
        }
        if self.steps.get() > STEPS_MAX || self.began.elapsed() > TIME_MAX {
            let seconds = TIME_MAX.as_secs();
            return Err(mlua::Error::runtime(format!(
                "a script may take at most {STEPS_MAX} steps and {seconds} s"
            )));
        }
        Ok(())
    }

    fn command(&self, arguments: Vec<Bytes>) -> Result<Reply, Reply> {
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

/// It collects no garbage until the caller restarts that.
fn interpreter() -> mlua::Result<Lua> {
    // When the first handle is dropped, it collects all garbage twice. That is cheapest while the interpreter is empty.
    let first_handle = Lua::new_with(StdLib::NONE, LuaOptions::default())?;
    let lua = first_handle.clone();
    drop(first_handle);

    lua.gc_stop();
    lua.set_memory_limit(MEMORY_BYTES_MAX)?;
    Ok(lua)
}

fn execute(run: &Rc<Run>, source: &[u8], arguments: &[Bytes]) -> mlua::Result<Reply> {
    let lua = interpreter()?;
    let (call, globals) = sandbox(&lua, run)?;
    for (name, values) in [("KEYS", run.key.as_slice()), ("ARGV", arguments)] {
        let list = lua.create_table()?;
        for value in values {
            list.raw_push(lua.create_string(value)?)?;
        }
        globals.raw_set(name, list)?;
    }
    let script = bytecode::script(&lua, source)?;
    script.set_environment(globals)?;
    let counted = Rc::clone(run);
    lua.set_hook(HookTriggers::new().every_nth_instruction(STEPS_PER_CHECK), move |_, _| {
        counted.steps.set(counted.steps.get().saturating_add(STEPS_PER_CHECK));
        counted.check().map(|()| VmState::Continue)
    })?;
    lua.gc_restart();
    let (is_ok, value): (bool, Value) = call.call(script)?;
    match value {
        Value::Error(error) if !is_ok => Err(*error),
        Value::String(text) if !is_ok && *text.as_bytes() == *NO_MEMORY => {
            Err(mlua::Error::MemoryError(String::new()))
        }
        Value::String(text) if !is_ok => Ok(Reply::error(line(&text))),
        value => Ok(match from_lua(&value, 0, &mut 0)? {
            error @ Reply::Error(_) => error,
            reply if is_ok => reply,
            _ => Reply::error("the script failed"),
        }),
    }
}

fn sandbox(lua: &Lua, run: &Rc<Run>) -> mlua::Result<(Function, Table)> {
    let (commanding, checking) = (Rc::clone(run), Rc::clone(run));
    let command = lua.create_function(move |lua, list: Table| {
        let (mut arguments, mut bytes) = (Vec::new(), 0);
        for argument in list.sequence_values::<LuaString>() {
            let argument = Bytes::copy_from_slice(&argument?.as_bytes());
            bytes += argument.len();
            if bytes > REQUEST_BYTES_MAX {
                return Err(mlua::Error::runtime("a request may have at most 8 MiB"));
            }
            arguments.push(argument);
        }
        let reply = commanding.command(arguments).unwrap_or_else(|error| error);
        to_lua(lua, if reply.size_bytes() > REPLY_BYTES_MAX { Reply::too_large() } else { reply })
    })?;
    let check = lua.create_function(move |_, ()| checking.check())?;
    let sha1hex = lua.create_function(|_, text: LuaString| Ok(digest(&text.as_bytes())))?;
    let opening = Rc::clone(run);
    let open = lua.create_function(move |lua, (name, helpers): (String, MultiValue)| {
        open_library(lua, &name, helpers).inspect_err(|error| _ = opening.fatal.set(error.clone()))
    })?;

    let (call, of_strings, globals) = bytecode::SANDBOX.load(lua)?.call((command, check, sha1hex, open))?;
    lua.set_type_metatable::<LuaString>(of_strings);
    Ok((call, globals))
}

/// After an error, the library may be open without its limits. So the script must not continue.
fn open_library(lua: &Lua, name: &str, helpers: MultiValue) -> mlua::Result<MultiValue> {
    let (library, limits) = match name {
        "string" => (StdLib::STRING, Some(&bytecode::STRING)),
        "table" => (StdLib::TABLE, Some(&bytecode::TABLE)),
        _ => (StdLib::MATH, None),
    };

    lua.load_std_libs(library)?;
    match limits {
        Some(limits) => limits.load(lua)?.call(helpers),
        None => lua.globals().raw_get::<Table>(name)?.into_lua_multi(lua),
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
