mod isolation;

use super::*;

fn eval(source: &str) -> (Reply, Slot) {
    keep_interpreter();
    let mut slot = Slot { value_bytes_max: 100, ..Slot::default() };
    let reply = run(source.as_bytes(), Some((&"k".into(), &mut slot)), &[], Instant::now());
    (reply, slot)
}

fn error(source: &str) -> (String, Slot) {
    match eval(source) {
        (Reply::Error(error), slot) => (error, slot),
        (other, _) => panic!("{source}: {other:?}"),
    }
}

#[test]
fn a_script_sees_nothing_of_lua_that_loads_code_or_reaches_the_system() {
    let allowed = "assert error ipairs next pairs rawequal rawget rawset select tonumber tostring type math string \
                   table pcall unpack";
    for entry in Lua::new().globals().pairs::<String, Value>() {
        let name = entry.unwrap().0;
        let is_visible = !matches!(eval(&format!("return type({name})")).0, Reply::Error(_));
        assert_eq!(is_visible, allowed.split(' ').any(|it| it == name), "{name}");
    }
    assert_eq!(
        eval("return {type(string.dump), type(('').dump)}").0,
        Reply::array(["nil"; 2].map(Reply::bulk))
    );
    let bytecode = Lua::new().load("return 1").into_function().unwrap().dump(false);
    assert!(
        matches!(run(&bytecode, None, &[], Instant::now()), Reply::Error(error) if error.contains("text"))
    );
    assert!(error("return redis.call('get', 'other')").0.contains("only the keys in KEYS"));
    assert!(error("return redis.call('flushdb')").0.contains("not allowed"));
}

#[test]
fn a_script_runs_from_its_bytecode_as_from_its_source_and_keeps_nothing_between_calls() {
    for source in [
        "local seen = rawget(math, 'seen') math.seen, string.seen = 1, 1 return {seen == nil, 0.1 * 30, -0, '\\0'}",
        "local missing\n\nreturn missing.field",
        "return redis.call('incr')",
        "return 1 +",
    ] {
        assert_eq!(eval(source), eval(source), "{source}");
    }
    let (error, _) = error("local missing\n\nreturn missing.field");
    assert!(error.contains("user_script:3") && error.contains("'missing'"), "{error}");
}

#[test]
fn a_script_that_exceeds_a_limit_changes_nothing() {
    for (source, limit) in [
        ("while true do end", "steps"),
        ("while true do pcall(function() while true do end end) end", "steps"),
        ("return ('x'):rep(2^25)", "16 MiB"),
        ("local t = {} t[1] = t return t", "levels"),
        ("local t = {('x'):rep(2^20)} for i = 1, 20 do t = {t, t} end return t", "8 MiB"),
    ] {
        let (error, slot) = error(&format!("redis.call('set', KEYS[1], 1) {source}"));
        assert!(error.contains(limit) && slot.value.is_none(), "{source}: {error}");
    }
}

#[test]
fn a_script_that_needs_more_than_this_program_has_changes_nothing() {
    for source in [
        "cjson.decode('{}')",
        "redis.call('get', 'undeclared')",
        "redis.call('xadd', 'k', '*', 'a', 'b')",
        "redis.call('publish', 'channel', 1)",
    ] {
        assert_eq!(error(&format!("redis.call('set', KEYS[1], 1) {source}")).1.value, None, "{source}");
    }
    assert!(error("redis.call('set', KEYS[1], 1) error('own')").1.value.is_some());
}

#[test]
fn a_script_cannot_remove_the_limit_of_patterns() {
    let source = "string.sub = function() return '^' end return ('a'):rep(2^16):find('a*b')";
    assert!(error(source).0.contains("too long"));
}

#[test]
fn a_script_may_use_its_memory_and_its_writes_take_effect_once() {
    for work in [
        "local text = ('x'):rep(2^22)",
        "local list = {} for i = 1, 50000 do list[i] = {i} end",
        "local text = ('x'):rep(2^18) for i = 1, 1000 do local garbage = text .. i end",
        "assert(pcall(string.rep, 'x', 2^22))",
    ] {
        let (reply, slot) = eval(&format!("redis.call('incr', 'k') {work} return redis.call('incr', 'k')"));
        assert_eq!((reply, slot.value), (Reply::Integer(2), Some("2".into())), "{work}");
    }
}

#[test]
fn a_seed_gives_the_numbers_of_the_c_library() {
    for (seed, numbers) in [
        (0, [840_188, 513_401, 129_791, 771_358]),
        (42, [33_470, 135_729, 728_547, 517_187]),
        (-7, [471_993, 594_921, 944_023, 701_975]),
        (1_767_225_600, [268_054, 169_960, 281_993, 504_571]),
    ] {
        let draw = "local all = {} for i = 1, 40 do all[i] = math.random(1e6) end";
        let source = format!("math.randomseed({seed}) {draw} return {{all[1], all[14], all[27], all[40]}}");
        assert_eq!(eval(&source).0, Reply::array(numbers.map(Reply::Integer)), "{seed}");
    }
    assert_eq!(
        eval("return {math.random('-3', -3.5), math.random()}").0,
        Reply::array([-3, 0].map(Reply::Integer))
    );
    assert!(error("return math.random(0)").0.contains("to 'random' (interval is empty)"));
    assert!(error("math.randomseed()").0.contains("to 'randomseed' (number expected"));
}

proptest::proptest! {
    #[test]
    fn a_number_reaches_a_command_with_all_its_digits(digits: i64, shift in 0..64, divisor in 1..4) {
        let number = format!("({}) / {divisor}", digits >> shift);
        let (reply, slot) = eval(&format!("redis.call('set', 'k', {number}) return ('%.17g'):format({number})"));
        assert_eq!(reply, Reply::Bulk(slot.value.unwrap()));
    }
}

#[test]
fn functions_in_c_refuse_work_that_cannot_be_interrupted() {
    for (source, limit) in [
        ("return ('a'):rep(50):find(('a*'):rep(20) .. 'b')", "too long"),
        ("return ('a'):rep(50):gsub(('a?'):rep(50) .. 'b', '')", "too long"),
        ("return ('a'):match(('a?'):rep(1000))", "256 bytes"),
        ("return unpack({}, -2^31, 2^31 - 1)", "out of range"),
        ("table.insert({}, -2^31, 1)", "out of range"),
    ] {
        assert!(error(source).0.contains(limit), "{source}");
    }
    assert_eq!(eval("return (''):rep(2^31 - 1)").0, Reply::bulk(""));
}

#[test]
fn a_key_that_a_script_tests_and_sets_stays_durable_in_a_full_room_unless_it_is_a_counter() {
    for (test, set, is_durable) in [
        ("'exists', 'k'", "'set', 'k', 1", true),
        ("'hexists', 'k', 'me'", "'hincrby', 'k', 'me', 1", true),
        ("'get', 'k'", "'psetex', 'k', 1000, 'worker-1'", true),
        ("'hget', 'k', 'mode'", "'hset', 'k', 'mode', 'write'", true),
        ("'get', 'k'", "'incr', 'k'", false),
        ("'hgetall', 'k'", "'hset', 'k', 'tokens', 9.5, 'at', 1767225600", false),
        ("'del', 'k'", "'set', 'k', 'page'", false),
    ] {
        let (reply, slot) = eval(&format!("redis.call({test}) redis.call({set})"));
        assert_eq!((reply, slot.becomes_durable), (Reply::NIL, is_durable), "{test} {set}");
    }
}

#[test]
fn a_script_takes_a_lock_with_msetnx_of_its_key() {
    let (reply, slot) = eval("return redis.call('MSETNX', 'k', 'a') + 2 * redis.call('msetnx', 'k', 'b')");
    assert_eq!((reply, slot.value, slot.becomes_durable), (Reply::Integer(1), Some("a".into()), true));
}

#[test]
fn no_string_becomes_a_hash() {
    let hash = eval("redis.call('hset', 'k', 'a', 'b')").1.value.unwrap();
    for source in [
        "redis.call('set', 'k', ARGV[1])",
        "for byte in ARGV[1]:gmatch('.') do redis.call('append', 'k', byte) end",
    ] {
        let mut slot = Slot { value_bytes_max: 100, ..Slot::default() };
        let reply = run(
            source.as_bytes(),
            Some((&"k".into(), &mut slot)),
            std::slice::from_ref(&hash),
            Instant::now(),
        );
        assert!(matches!(reply, Reply::Error(error) if error.contains("mark a hash")), "{source}");
    }
}
