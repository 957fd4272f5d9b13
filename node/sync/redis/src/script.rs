//! Runs a Lua script on the keys that it declares. `script/sandbox.lua` lists what a script can use.

mod bytecode;
mod commands;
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

use crate::operation::Slot;
use crate::purpose::{Miss, may_be_scripted_lock};
use crate::{REPLY_BYTES_MAX, Reply};
use commands::Keys;
use interpreter::Interpreter;
pub use kept::keep_interpreter;
use random::Random;

pub const SOURCE_BYTES_MAX: usize = 64 << 10;
const STEPS_MAX: u32 = 10_000_000;
pub const TIME_MAX: Duration = Duration::from_secs(2);
/// The limit for nested tables in a reply. Protobuf allows 100 levels, and needs two for each.
const DEPTH_MAX: usize = 32;
/// The code of [`Reply::unsupported`], which the sandbox uses too.
const UNSUPPORTED: &str = "UNSUPPORTED ";

/// The name of a script for `EVALSHA`.
pub fn digest(source: &[u8]) -> String {
    hex::encode(Sha1::digest(source))
}

/// Compiles the script without running it.
pub fn check(source: &[u8]) -> Result<(), Reply> {
    let compiled = interpreter::empty().and_then(|lua| bytecode::script(&lua, source).map(drop));
    compiled.map_err(|error| failure(&error))
}

/// One of the different keys of a script.
pub(crate) struct Key {
    pub(crate) name: Bytes,
    pub(crate) slot: Slot,
    /// Set if the script has created the key after reading that it was missing.
    pub(crate) is_conditional: bool,
}

/// Runs a script with at most one key. See [`run_on`].
pub fn run(source: &[u8], key: Option<(&Bytes, &mut Slot)>, arguments: &[Bytes], began: Instant) -> Reply {
    match key {
        Some((name, slot)) => run_and_trace(source, name, slot, arguments, began).0,
        None => run_on(source, &[], &mut [], arguments, began),
    }
}

/// Runs a script with one key, and also returns [`Key::is_conditional`].
pub(crate) fn run_and_trace(
    source: &[u8],
    name: &Bytes,
    slot: &mut Slot,
    arguments: &[Bytes],
    began: Instant,
) -> (Reply, bool) {
    let mut key = Key { name: name.clone(), slot: std::mem::take(slot), is_conditional: false };
    let reply = run_on(source, std::slice::from_ref(name), std::slice::from_mut(&mut key), arguments, began);
    *slot = key.slot;
    (reply, key.is_conditional)
}

/// `declared`: the table `KEYS`, which may repeat a name. `began`: the start of the time limit.
///
/// A script changes nothing if it exceeds a limit, or fails for something that Redis has and this program lacks. Its author
/// cannot have expected that: Laravel's would pop a job, and then fail to decode it. After any other error, the changes before
/// it remain, as in Redis.
pub(crate) fn run_on(
    source: &[u8],
    declared: &[Bytes],
    keys: &mut [Key],
    arguments: &[Bytes],
    began: Instant,
) -> Reply {
    let new_run = || Rc::new(Run::new(declared, keys, began));

    let mut run = new_run();
    let outcome = kept::execute(&run, source, arguments).unwrap_or_else(|| {
        run = new_run();
        Interpreter::new()?.execute_once(&run, source, arguments)
    });
    let reply = match outcome {
        Ok(reply) => reply,
        Err(error) => return failure(&error),
    };

    let after = run.keys.take();
    if matches!(&reply, Reply::Error(text) if after.has_refused || text.starts_with(UNSUPPORTED)) {
        return reply;
    }
    for (key, (slot, miss)) in keys.iter_mut().zip(after.used) {
        let is_new = key.slot.value.is_none() || miss != Miss::None;
        key.slot = slot;
        if is_new && let Some(value) = &key.slot.value {
            key.slot.becomes_durable |= may_be_scripted_lock(&key.name, value, miss);
            key.is_conditional = miss != Miss::None;
        }
    }
    reply
}

/// The state of one call outside of Lua. Dropping it undoes the call.
struct Run {
    declared: Vec<Bytes>,
    keys: RefCell<Keys>,
    steps: Cell<u32>,
    began: Instant,
    random: RefCell<Random>,
    /// The script has caught an error that a new interpreter might not have raised.
    needs_new_interpreter: Cell<bool>,
}

impl Run {
    fn new(declared: &[Bytes], keys: &[Key], began: Instant) -> Self {
        Self {
            declared: declared.to_vec(),
            keys: RefCell::new(Keys::new(keys)),
            steps: Cell::new(0),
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
        if self.keys.borrow().have_grown_too_much() {
            return Err(mlua::Error::runtime("a script may add at most 16 MiB to its keys"));
        }
        Ok(())
    }
}

fn to_lua(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    if let Some(text) = reply.as_double() {
        return lua.create_string(text).map(Value::String);
    }
    Ok(match reply {
        Reply::Array(_) if reply.is_nil() => Value::Boolean(false),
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
