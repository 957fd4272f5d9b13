//! Keeps a thread's interpreter and its compiled scripts, because creating them takes longer than most scripts run.
//!
//! What earlier calls have left in its memory must not change the outcome of a call. So this interpreter gives only
//! outcomes that do not depend on memory. It has far less of it than a script may use, and collects no garbage during
//! a call. When that may have caused an error, a new interpreter must repeat the call.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use mlua::{Function, Lua, Table};

use super::interpreter::Interpreter;
use super::{Run, bytecode, failure};
use crate::Reply;

/// Too little for a stack overflow, after which Lua would allow later calls another depth.
const BYTES_MAX: usize = 1 << 20;
/// Above this, garbage is collected after the call.
const COLLECTED_ABOVE_BYTES: usize = 384 << 10;
/// An interpreter that still uses more is dropped, with its compiled scripts.
const LIVE_BYTES_MAX: usize = 256 << 10;

thread_local! {
    static MAY_KEEP: Cell<bool> = const { Cell::new(false) };
    static KEPT: Cell<Option<Kept>> = const { Cell::new(None) };
}

/// From now on, this thread keeps an interpreter between scripts. On other threads, each call creates its own.
pub fn keep_interpreter() {
    MAY_KEEP.set(true);
}

/// None if the caller must drop `run`, and use a new interpreter.
pub(super) fn execute(run: &Rc<Run>, source: &[u8], arguments: &[Bytes]) -> Option<mlua::Result<Reply>> {
    if !MAY_KEEP.get() {
        return None;
    }

    let kept = KEPT.take().or_else(|| Kept::new().ok())?;
    match kept.execute(run, source, arguments) {
        _ if run.needs_new_interpreter.get() => None,
        Ok(Reply::Error(_)) if is_short_of_memory(&kept.interpreter.lua) => None,
        Ok(reply) => {
            KEPT.set(kept.tidy());
            Some(Ok(reply))
        }
        // Only the limits on steps and time are the same in a new interpreter.
        Err(error) => {
            run.check().is_err_and(|limit| failure(&limit) == failure(&error)).then_some(Err(error))
        }
    }
}

/// Lua has other messages for a stack that cannot grow. A stack at most doubles, so that needs half of the memory in use.
fn is_short_of_memory(lua: &Lua) -> bool {
    lua.used_memory() > BYTES_MAX / 2
}

struct Kept {
    /// By source. As a table of Lua, it counts toward the interpreter's memory.
    scripts: Table,
    interpreter: Interpreter,
}

impl Kept {
    fn new() -> mlua::Result<Self> {
        let interpreter =
            Interpreter::with_doubt(|lua, is_no_memory| is_no_memory || is_short_of_memory(lua))?;
        interpreter.lua.set_memory_limit(BYTES_MAX)?;
        Ok(Self { scripts: interpreter.lua.create_table()?, interpreter })
    }

    fn execute(&self, run: &Rc<Run>, source: &[u8], arguments: &[Bytes]) -> mlua::Result<Reply> {
        let script = self.compiled(source)?;
        self.interpreter.prepare(run, &script, arguments)?;
        self.interpreter.call(run, &script)
    }

    fn compiled(&self, source: &[u8]) -> mlua::Result<Function> {
        let lua = &self.interpreter.lua;
        let key = lua.create_string(source)?;
        if let Some(script) = self.scripts.raw_get(&key)? {
            return Ok(script);
        }

        let script = bytecode::script(lua, source)?;
        self.scripts.raw_set(key, &script)?;
        Ok(script)
    }

    /// Makes room for the next call. None if the interpreter has grown too large.
    fn tidy(self) -> Option<Self> {
        let lua = &self.interpreter.lua;
        if lua.used_memory() <= COLLECTED_ABOVE_BYTES {
            return Some(self);
        }

        lua.gc_collect().ok()?;
        // A collection restarts the collector.
        lua.gc_stop();
        (lua.used_memory() <= LIVE_BYTES_MAX).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::script::run;

    fn with_kept<T>(read: impl FnOnce(&Kept) -> T) -> Option<T> {
        let kept = KEPT.take()?;
        let value = read(&kept);
        KEPT.set(Some(kept));
        Some(value)
    }

    #[test]
    fn only_a_thread_that_asks_for_it_keeps_its_interpreter_and_its_scripts() {
        let call = |source: &str| run(source.as_bytes(), None, &[], Instant::now());
        call("return 0");
        assert!(with_kept(|_| ()).is_none());

        keep_interpreter();
        call("return 1");
        for _ in 0..5000 {
            call("return ('%d'):format(math.floor(1.5))");
            call("error('failed')");
        }
        assert_eq!(with_kept(|kept| kept.scripts.pairs::<String, Function>().count()), Some(3));
    }

    #[test]
    fn a_flood_of_new_scripts_stays_within_the_limit() {
        keep_interpreter();
        for number in 0..500 {
            let source = format!("return {number} --{}", "x".repeat(10_000));
            assert_eq!(run(source.as_bytes(), None, &[], Instant::now()), Reply::Integer(number));
            let scripts = with_kept(|kept| kept.scripts.pairs::<String, Function>().count());
            assert!(scripts.unwrap_or(0) * source.len() <= COLLECTED_ABOVE_BYTES);
        }
    }
}
