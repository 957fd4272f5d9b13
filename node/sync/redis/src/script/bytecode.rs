//! Keeps the bytecode of recent scripts, because compiling takes longer than most scripts run.
//!
//! Lua does not verify bytecode. So a script must be text, and only bytecode that was compiled here is loaded.

use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError};

use lru::LruCache;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua};

use super::SOURCE_BYTES_MAX;

/// The limit for the kept scripts of this process, with their sources.
const KEPT_BYTES_MAX: usize = 2 << 20;
/// The first byte of Lua's bytecode.
const ESCAPE: u8 = 0x1b;

pub(super) static SANDBOX: Builtin = Builtin::new(include_str!("sandbox.lua"));
pub(super) static MATH: Builtin = Builtin::new(include_str!("math.lua"));
pub(super) static STRING: Builtin = Builtin::new(include_str!("string.lua"));
pub(super) static TABLE: Builtin = Builtin::new(include_str!("table.lua"));

/// Loads a client's script into the interpreter.
pub(super) fn script(lua: &Lua, source: &[u8]) -> mlua::Result<Function> {
    if source.len() > SOURCE_BYTES_MAX || source.first() == Some(&ESCAPE) {
        return Err(mlua::Error::runtime(format!(
            "a script must be text of at most {SOURCE_BYTES_MAX} bytes"
        )));
    }

    let known = kept().get(source);
    if let Some(bytecode) = known {
        return load(lua, &bytecode);
    }

    let script = compile(lua, "@user_script", source)?;
    let bytecode = dump(&script);
    kept().insert(source, bytecode);
    Ok(script)
}

/// A file of the sandbox.
pub(super) struct Builtin {
    source: &'static str,
    bytecode: OnceLock<Arc<[u8]>>,
}

impl Builtin {
    const fn new(source: &'static str) -> Self {
        Self { source, bytecode: OnceLock::new() }
    }

    pub(super) fn load(&self, lua: &Lua) -> mlua::Result<Function> {
        if let Some(bytecode) = self.bytecode.get() {
            return load(lua, bytecode);
        }

        let function = compile(lua, "@sandbox", self.source.as_bytes())?;
        self.bytecode.get_or_init(|| dump(&function));
        Ok(function)
    }
}

fn compile(lua: &Lua, name: &str, source: &[u8]) -> mlua::Result<Function> {
    lua.load(source).set_name(name).set_mode(ChunkMode::Text).into_function()
}

/// Keeps names and line numbers, which errors show.
fn dump(function: &Function) -> Arc<[u8]> {
    function.dump(false).into()
}

fn load(lua: &Lua, bytecode: &[u8]) -> mlua::Result<Function> {
    lua.load(bytecode).set_mode(ChunkMode::Binary).into_function()
}

fn kept() -> MutexGuard<'static, Kept> {
    static KEPT: LazyLock<Mutex<Kept>> = LazyLock::new(|| Mutex::new(Kept::new()));
    KEPT.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Kept {
    by_source: LruCache<Vec<u8>, Arc<[u8]>>,
    bytes: usize,
}

impl Kept {
    fn new() -> Self {
        Self { by_source: LruCache::unbounded(), bytes: 0 }
    }

    fn get(&mut self, source: &[u8]) -> Option<Arc<[u8]>> {
        self.by_source.get(source).cloned()
    }

    /// Makes room by dropping the scripts that were used least recently.
    fn insert(&mut self, source: &[u8], bytecode: Arc<[u8]>) {
        self.bytes += source.len() + bytecode.len();
        if let Some(replaced) = self.by_source.put(source.to_vec(), bytecode) {
            self.bytes -= source.len() + replaced.len();
        }

        while self.bytes > KEPT_BYTES_MAX
            && let Some((source, bytecode)) = self.by_source.pop_lru()
        {
            self.bytes -= source.len() + bytecode.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_new_scripts_stays_within_the_limit_and_keeps_a_script_that_is_used() {
        let mut kept = Kept::new();
        kept.insert(b"used", [0; 100].into());
        for number in 0..1000 {
            kept.insert(format!("script {}", number / 2).as_bytes(), [0; 10_000].into());
            assert!(kept.get(b"used").is_some());
        }

        let bytes: usize =
            kept.by_source.iter().map(|(source, bytecode)| source.len() + bytecode.len()).sum();
        assert_eq!(kept.bytes, bytes);
        assert!(bytes <= KEPT_BYTES_MAX);
    }
}
