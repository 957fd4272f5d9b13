//! Scripts try to leave something for later ones. A thread that keeps no interpreter gives the expected outcomes.

use std::collections::HashSet;
use std::sync::LazyLock;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;

/// `walk(visit)` visits all tables that a script can get hold of. A script cannot list its globals, so this names them.
const WALK: &str = "
    local pairs, pcall, rawset, type, tostring, sort, concat = pairs, pcall, rawset, type, tostring, table.sort, table.concat
    local function get(read) local ok, value = pcall(read) return ok and value end
    local roots = {
        assert, error, ipairs, next, pairs, rawequal, rawget, rawset, select, tonumber, tostring, type, pcall, unpack,
        redis, math, string, table, KEYS, ARGV, ('').len, ('').left or false, ('').__index or false,
        redis.error_reply('x'), redis.status_reply('x'), redis.pcall('none'), redis.pcall({}), redis.call('ttl', 'k'),
        redis.call('hgetall', 'k'), redis.call('type', 'k'), {pcall(error, {})}, {pairs({})}, {ipairs({})},
        get(function() return left end), get(function() return _G end), get(function() return copies end),
        get(function() return getfenv(0) end), get(function() return getfenv(pcall) end),
        get(function() return getmetatable('') end), get(function() return debug.getregistry() end),
        get(function() return cjson end), get(function() return coroutine end), get(function() return package end),
        get(function() return collectgarbage('count') end), get(function() return gcinfo() end),
    }
    local function walk(visit)
        local found, paths = {roots}, {[roots] = ''}
        for _, it in ipairs(found) do
            local keys = {}
            for key in pairs(it) do keys[#keys + 1] = key end
            sort(keys, function(a, b) return tostring(a) < tostring(b) end)
            for _, key in ipairs(keys) do
                local value, path = it[key], paths[it] .. '/' .. tostring(key)
                if (type(value) == 'table' or type(value) == 'function') and not paths[value] then
                    paths[value] = path
                    if type(value) == 'table' then found[#found + 1] = value end
                end
                visit(it, key, path .. '=' .. (paths[value] or tostring(value)))
            end
        end
    end";

const LEAVING: &[&str] = &[
    "left = (rawget(redis, 'left') or 0) + 1 redis.left = left",
    "WALK walk(function(it) rawset(it, 'left', 1) end)",
    "WALK walk(function(it, key) if it ~= roots then it[key] = nil end end)",
    "WALK walk(function(it, key) if type(it[key]) == 'function' then it[key] = function() return 7 end end end)",
    "type, select, tostring, tonumber, next, pairs, pcall, unpack, setfenv, setmetatable = 1, 2, 3, 4, 5, 6, 7, 8, 9, 0",
    "redis, math, string, table, KEYS, ARGV = {}, {}, {}, {}, {}, {}",
    "function string.left() return 1 end string.__index, string.len = {}, nil assert(('').left() == 1)",
    "local count = 0 function left() count = count + 1 return count end math.left = left left()",
    "math.randomseed(7) math.random()",
    "math.left = ('x'):rep(100000)",
    "for i = 1, 2000 do local garbage = {i} end",
    "left = ('x'):rep(2^22)",
    "pcall(string.rep, 'x', 2^25)",
    "pcall(redis.sha1hex)",
    "local function deep() return 1 + deep() end pcall(deep)",
    "local function deep(n) return n > 0 and 1 + deep(n - 1) or 0 end deep(1500)",
    "local function nest() pcall(nest) return math.pi, string.len, table.sort end nest()",
    "unpack({}, 1, 7000)",
    "for i = 1, 37 do end redis.call('set', 'k', 'left')",
];

const ENDINGS: &[&str] = &[
    "return 1",
    "return {('x'):rep(3)}",
    "error({err = 'failed'})",
    "local missing missing.field = 1",
    "redis.call('none')",
    "redis.sha1hex()",
    "local t = {} t[1] = t return t",
    "local text = 'x' while true do text = text .. text end",
    "while true do end",
    "return 1 +",
];

const PROBES: &[&str] = &[
    "WALK local lines = {} walk(function(_, _, line) lines[#lines + 1] = line end) return concat(lines, ' ')",
    "return {type(('').left), ('abc'):len(), redis.call('set', 'k', 0.1), redis.call('get', 'k'), ARGV[1]}",
    "return left",
    // The depth of the stack in Lua, and in C.
    "local n = 0 local function deep() n = n + 1 deep() end pcall(deep) return n",
    "local n = 0 local function nest() n = n + 1 pcall(nest) end nest() return n",
    // The memory that is left.
    "local all, part = {}, ('x'):rep(2^14) pcall(function() for i = 1, 2000 do all[i] = part .. i end end) return #all",
];

/// The reply, the value of the key, and whether that becomes durable.
type Outcome = (Reply, Option<Bytes>, bool);

fn call(source: &str, is_late: bool) -> Outcome {
    let mut slot = Slot { value_bytes_max: 100, ..Slot::default() };
    // Only a late call may depend on the clock.
    let began = if is_late {
        Instant::now().checked_sub(2 * TIME_MAX).unwrap()
    } else {
        Instant::now() + 100 * TIME_MAX
    };
    let source = source.replace("WALK", WALK);
    let reply = run(source.as_bytes(), Some((&"k".into(), &mut slot)), &["argument".into()], began);
    (reply, slot.value, slot.becomes_durable)
}

fn in_new_interpreter(source: &str, is_late: bool) -> Outcome {
    std::thread::scope(|scope| scope.spawn(|| call(source, is_late)).join().unwrap())
}

fn assert_probe_finds_nothing(probe: usize, after: &str) {
    static EXPECTED: LazyLock<Vec<Outcome>> =
        LazyLock::new(|| PROBES.iter().map(|probe| in_new_interpreter(probe, false)).collect());
    assert_eq!(call(PROBES[probe], false), EXPECTED[probe], "{} after {after}", PROBES[probe]);
}

#[test]
fn no_probe_finds_what_a_script_has_left() {
    keep_interpreter();
    for leaving in LEAVING {
        for (probe, source) in PROBES.iter().enumerate() {
            assert_eq!(call(leaving, false).0, Reply::NIL, "{leaving}");
            assert_probe_finds_nothing(probe, leaving);
            let is_error = matches!(call(source, false).0, Reply::Error(_));
            assert_eq!(is_error, *source == "return left", "{source}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 24,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn scripts_in_any_order_end_as_in_a_new_interpreter(
        calls in prop::collection::vec(
            (
                select(LEAVING),
                prop::option::weighted(0.3, select(ENDINGS)),
                prop::bool::weighted(0.1),
                prop::option::of(0..PROBES.len()),
            ),
            1..20,
        ),
    ) {
        keep_interpreter();
        for (leaving, ending, is_late, probe) in calls {
            let source = format!("{leaving} {}", ending.unwrap_or_default());
            prop_assert_eq!(call(&source, is_late), in_new_interpreter(&source, is_late), "{}", source);
            if let Some(probe) = probe {
                assert_probe_finds_nothing(probe, &source);
            }
        }
    }
}

#[test]
fn the_steps_of_a_call_do_not_depend_on_earlier_calls() {
    let steps = |rounds: usize| {
        let run = Rc::new(Run::new(&[], &[], Instant::now() + 100 * TIME_MAX));
        let source = format!("for i = 1, {rounds} do end return math.pi, ('').len, table.sort");
        kept::execute(&run, source.as_bytes(), &[]).unwrap().unwrap();
        run.steps.get()
    };

    keep_interpreter();
    for rounds in 0..200 {
        assert_eq!(steps(rounds), steps(rounds), "{rounds}");
    }
}

#[test]
fn a_stack_can_grow_however_full_the_kept_interpreter_is() {
    keep_interpreter();
    for tables in (5000..13_000).step_by(250) {
        for growth in ["return grow()", "return select(2, pcall(grow))"] {
            let grow = "local function grow() return (select('#', unpack({}, 1, 7900))) end";
            let source = format!("for i = 1, {tables} do local garbage = {{i}} end {grow} {growth}");
            assert_eq!(call(&source, false).0, Reply::Integer(7900), "{source}");
        }
    }
}

#[test]
fn a_seed_lasts_for_one_call() {
    keep_interpreter();
    let draws: HashSet<_> = (0..20)
        .map(|_| {
            call("math.randomseed(7)", false);
            format!("{:?}", call("return math.random(1e9)", false))
        })
        .collect();
    assert!(draws.len() > 10, "{draws:?}");
}
