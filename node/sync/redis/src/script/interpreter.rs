//! An interpreter with the sandbox, and the functions in Rust that the sandbox calls.

use std::rc::Rc;

use bytes::Bytes;
use mlua::debug::HookTriggers;
use mlua::state::{GcIncParams, GcMode};
use mlua::{AppDataRef, Function, Lua, LuaOptions, LuaString, StdLib, Table, Value, VmState};

use super::{Run, bytecode, digest, from_lua, line, to_lua};
use crate::request::REQUEST_BYTES_MAX;
use crate::{REPLY_BYTES_MAX, Reply};

const MEMORY_BYTES_MAX: usize = 16 << 20;
const STEPS_PER_CHECK: u32 = 100;
/// Twice Lua's default. The collector does a fixed amount of work for each allocation, however large, and it must
/// get through the sandbox before a script's garbage fills the memory.
const COLLECTOR_SPEED: i32 = 400;
/// Lua's own message.
const NO_MEMORY: &[u8] = b"not enough memory";

/// It collects no garbage until the caller restarts that.
pub(super) fn empty() -> mlua::Result<Lua> {
    // When the first handle is dropped, it collects all garbage twice. That is cheapest while the interpreter is empty.
    let first_handle = Lua::new_with(StdLib::NONE, LuaOptions::default())?;
    let lua = first_handle.clone();
    drop(first_handle);

    lua.gc_stop();
    lua.set_memory_limit(MEMORY_BYTES_MAX)?;
    Ok(lua)
}

pub(super) struct Interpreter {
    pcall: Function,
    /// Gives a script new globals.
    prepare: Function,
    pub(super) lua: Lua,
}

impl Interpreter {
    /// A new interpreter that accepts every error of a script as it is.
    pub(super) fn new() -> mlua::Result<Self> {
        Self::with_doubt(|_, _| false)
    }

    /// `is_doubtful` is asked about each error that a script catches, and learns whether it may be Lua's error for a
    /// lack of memory. If it returns true, the call ends and [needs a new interpreter](Run::needs_new_interpreter).
    pub(super) fn with_doubt(is_doubtful: fn(&Lua, bool) -> bool) -> mlua::Result<Self> {
        let lua = empty()?;
        lua.load_std_libs(StdLib::MATH | StdLib::STRING | StdLib::TABLE)?;

        let check_error = lua.create_function(move |lua, error: Value| {
            let run = current(lua)?;
            if is_doubtful(lua, matches!(error, Value::Error(_)) || is_no_memory(&error)) {
                run.needs_new_interpreter.set(true);
            }
            run.check()
        })?;
        let seed = lua.create_function(|lua, seed: f64| {
            current(lua)?.random.borrow_mut().seed(seed);
            Ok(())
        })?;
        let draw = lua.create_function(|lua, (first, second)| {
            Ok(current(lua)?.random.borrow_mut().draw(first, second))
        })?;

        let (pcall, of_strings, prepare) = bytecode::SANDBOX.load(&lua)?.call((
            lua.create_function(|lua, list: Table| command(lua, &list))?,
            lua.create_function(|lua, ()| current(lua)?.check())?,
            check_error,
            lua.create_function(|_, text: LuaString| Ok(digest(&text.as_bytes())))?,
            seed,
            draw,
            bytecode::MATH.load(&lua)?,
            bytecode::STRING.load(&lua)?,
            bytecode::TABLE.load(&lua)?,
        ))?;
        lua.set_type_metatable::<LuaString>(of_strings);
        Ok(Self { pcall, prepare, lua })
    }

    /// Runs the script with all the memory that it may use.
    pub(super) fn execute_once(
        self,
        run: &Rc<Run>,
        source: &[u8],
        arguments: &[Bytes],
    ) -> mlua::Result<Reply> {
        self.lua.set_memory_limit(self.lua.used_memory() + MEMORY_BYTES_MAX)?;
        let script = bytecode::script(&self.lua, source)?;
        self.prepare(run, &script, arguments)?;

        self.lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().step_multiplier(COLLECTOR_SPEED)));
        self.lua.gc_restart();
        self.call(run, &script)
    }

    pub(super) fn prepare(&self, run: &Run, script: &Function, arguments: &[Bytes]) -> mlua::Result<()> {
        let list = |values: &[Bytes]| -> mlua::Result<Table> {
            let list = self.lua.create_table()?;
            for value in values {
                list.raw_push(self.lua.create_string(value)?)?;
            }
            Ok(list)
        };
        self.prepare.call((script, list(&run.declared)?, list(arguments)?))
    }

    /// Calls a script that has just been prepared. After an error, the interpreter must not be used again.
    pub(super) fn call(&self, run: &Rc<Run>, script: &Function) -> mlua::Result<Reply> {
        self.lua.set_app_data(Rc::clone(run));
        self.lua.set_global_hook(HookTriggers::new().every_nth_instruction(STEPS_PER_CHECK), |lua, _| {
            let run = current(lua)?;
            run.steps.set(run.steps.get().saturating_add(STEPS_PER_CHECK));
            run.check().map(|()| VmState::Continue)
        })?;
        let (is_ok, value): (bool, Value) = self.pcall.call(script)?;
        self.lua.remove_hook();
        self.lua.remove_app_data::<Rc<Run>>();

        match value {
            Value::Error(error) if !is_ok => Err(*error),
            value if !is_ok && is_no_memory(&value) => Err(mlua::Error::MemoryError(String::new())),
            Value::String(text) if !is_ok => Ok(Reply::error(line(&text))),
            value => Ok(match from_lua(&value, 0, &mut 0)? {
                error @ Reply::Error(_) => error,
                reply if is_ok => reply,
                _ => Reply::error("the script failed"),
            }),
        }
    }
}

fn current(lua: &Lua) -> mlua::Result<AppDataRef<'_, Rc<Run>>> {
    lua.app_data_ref().ok_or_else(|| mlua::Error::runtime("no script is running"))
}

fn is_no_memory(error: &Value) -> bool {
    matches!(error, Value::String(text) if *text.as_bytes() == *NO_MEMORY)
}

fn command(lua: &Lua, list: &Table) -> mlua::Result<Value> {
    let (mut arguments, mut bytes) = (Vec::new(), 0);
    for argument in list.sequence_values::<LuaString>() {
        let argument = Bytes::copy_from_slice(&argument?.as_bytes());
        bytes += argument.len();
        if bytes > REQUEST_BYTES_MAX {
            return Err(mlua::Error::runtime("a request may have at most 8 MiB"));
        }
        arguments.push(argument);
    }

    let reply = current(lua)?.keys.borrow_mut().execute(arguments).unwrap_or_else(|error| error);
    to_lua(lua, if reply.size_bytes() > REPLY_BYTES_MAX { Reply::too_large() } else { reply })
}
