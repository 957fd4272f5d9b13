"""Sends the same random commands to Redis and to the members, and compares the replies."""

import collections, hashlib, json, os, random, socket, sys, time, urllib.request

SEED, ROUNDS = int(os.environ["SEED"]), int(os.environ["ROUNDS"])
HAS_LISTS = os.environ["PARTITIONS"] == "1"
rng = random.Random(SEED)
pick = rng.choice


class Connection:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", int(port)), timeout=60)
        self.input = self.socket.makefile("rb")

    def send(self, commands):
        self.write(commands)
        return [self.read() for _ in commands]

    def exchange(self, commands):
        """With all messages that have arrived."""
        self.write([*commands, ["PING", "end"]])
        replies = [self.read()]
        while "b'end'" not in str(replies[-1]):
            replies.append(self.read())
        return replies

    def write(self, commands):
        def encoded(command):
            parts = [part if isinstance(part, bytes) else str(part).encode() for part in command]
            return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)

        self.socket.sendall(b"".join(map(encoded, commands)))

    def read(self):
        line = self.input.readline()[:-2]
        kind, rest = chr(line[0]), line[1:]
        if kind == "$" and rest != b"-1":
            return kind, self.input.read(int(rest) + 2)[:-2]
        if kind in "*%>~" and rest != b"-1":
            return kind, [self.read() for _ in range(int(rest) * (2 if kind == "%" else 1))]
        return kind, rest

    def scan(self, pattern, *options):
        cursor, keys = None, set()
        while cursor != b"0":
            [(_, [(_, cursor), (_, found)])] = self.send([["SCAN", cursor or 0, "MATCH", pattern, *options]])
            keys.update(found)
        return keys


KEYS = ["a", "a", "b", "ab", "ä", "", b"\xff", b"\0at", "*"]


def key():
    return pick(KEYS)


def hash_key():
    return pick(["h", key()])


def value():
    return pick([0, 1, -7, 41, 2**63 - 1, -(2**63), 2**63, "007", "+1", "-0", " 1", "1.5", "", "text", b"\xff\r\n"])


def field():
    return pick(["f", "f", "g", "", b"\xff"])


def fraction():
    """Exact in binary, because Redis rounds as its processor does."""
    return pick([1, -3, "0.5", "-.5", "2.5e2", "3.", "+1", "x", "", " 1", "nan", "inf"])


def index():
    return pick([0, 0, 1, 2, 30, -1, -2, -30, "x"])


# No TTL ends during the test. TTLs are 10,000 s apart, so that the time that passes decides no comparison.
steps = iter(rng.sample(range(1, 10**6), 100_000))


def duration(unit):
    if rng.random() < 0.2:
        return pick([0, -1, "x", "", 2**63 - 1, 1 if unit.endswith("AT") else -5])
    seconds = next(steps) * 10_000 + (int(time.time()) if unit.endswith("AT") else 0)
    return seconds * 1000 if unit.startswith("P") else seconds


def options(words):
    chosen = []
    for word in rng.choices(words.split(), k=pick([0, 1, 1, 1, 2, 2, 3])):
        has_time = word in ("EX", "PX", "EXAT", "PXAT") and rng.random() < 0.97
        chosen += [pick([word, word.lower()])] + ([duration(word)] if has_time else [])
    return chosen


SCRIPTS = [
    "return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))",
    "local reply = redis.pcall(ARGV[1], KEYS[1], unpack(ARGV, 2)) return {type(reply), reply}",
    "return {pcall(redis.call, ARGV[1], KEYS[1], unpack(ARGV, 2))}",
    "redis.call('append', KEYS[1], 1.5) redis.call('incr', KEYS[1]) redis.call('del', KEYS[1])",
    "redis.call('set', KEYS[1], 12) return {redis.call('mget', KEYS[1], KEYS[1]), -3.9, true, false, {}, nil, 1}",
    "return {redis.status_reply('FINE'), redis.sha1hex(ARGV[1]), ARGV[1]:match('^(%a)(.-)$')}",
    "local t = {unpack(ARGV)} table.insert(t, 1, 'z') table.sort(t) table.remove(t) return #t",
    "return {err = 'MINE ' .. #ARGV}",
    "local now = redis.call('time') return {#now, type(now[2]), #now[1], now[2] + 0 < 1e6}",
    "error('failed')",
    "return unknown",
    "return (",
]


def score():
    digits = repr(rng.uniform(-1, 1) * 10 ** rng.randint(-8, 22))
    return pick([0, 1, 1, 2, -3, "0.1", "1e17", 1767225600123456, digits, digits, "+inf", "-inf", pick([fraction(), "1e999", "1e-999"])])


def of_sets():
    def some(make):
        return [part for _ in range(rng.randint(1, 3)) for part in make()]

    def member():
        return pick(["a", "b", "ab", "c", 1, 10, "", b"\xff"])

    def scores():
        return pick([["-inf", "inf"], ["inf", "-inf"], *[[pick(["", "", "("]) + str(score()) for _ in "ab"]] * 3])

    def names():
        return rng.choices(["-", "+", "-", "+", "[a", "(a", "[b", "(c", "[", "a"], k=2)

    s, z = pick(["s", "s", "s", key()]), pick(["z", "z", "z", key()])
    more = pick([[], ["WITHSCORES"]]) + pick([[], [], ["LIMIT", index(), index()], pick([["REV"], ["LIMIT", 1]])])
    return pick([
        [pick("SADD SADD SADD SREM SMISMEMBER".split()), s, *some(lambda: [member()])],
        pick([["SCARD", s], ["SISMEMBER", s, member()], ["SPOP", s, pick([0, -1, "x"])], ["TYPE", pick([s, z])]]),
        ["ZADD", z, *some(lambda: [score(), member()])],
        ["ZADD", z, *options("NX XX GT LT CH CH INCR"), *some(lambda: [score(), member()])],
        pick([["ZINCRBY", z, score(), member()], [pick(["ZREM", "ZMSCORE"]), z, member(), member()]]),
        [pick("ZSCORE ZRANK ZREVRANK".split()), z, member()],
        pick([["ZCARD", z], ["ZSCAN", z, 0, "MATCH", "a*"], [pick(["ZPOPMIN", "ZPOPMAX"]), z, *pick([[], [index()]])]]),
        [pick(["ZRANGE", "ZREVRANGE"]), z, index(), index(), *more],
        pick([[pick(["ZRANGEBYSCORE", "ZREVRANGEBYSCORE"]), z, *scores()], ["ZRANGE", z, *scores(), "BYSCORE"]]) + more,
        pick([[pick(["ZCOUNT", "ZREMRANGEBYSCORE"]), z, *scores()], ["ZREMRANGEBYRANK", z, index(), index()]]),
        # Ranges of names are defined only if all scores are equal.
        pick([["ZADD", "names", *some(lambda: [0, member()])], [pick(["ZLEXCOUNT", "ZREMRANGEBYLEX"]), "names", *names()]]),
        pick([[pick(["ZRANGEBYLEX", "ZREVRANGEBYLEX"]), "names", *names()], ["ZRANGE", "names", *names(), "BYLEX"]]) + more,
    ])


def in_any_order():
    s, count = pick(["s", key()]), pick([0, 9, 9, "x"])
    return pick([
        ["HRANDFIELD", hash_key(), count, *pick([[], ["WITHVALUES"], ["x"]])], ["ZRANDMEMBER", "z", count, *pick([[], ["WITHSCORES"]])],
        ["SMEMBERS", s], [pick(["SRANDMEMBER", "SPOP"]), s, count], ["SSCAN", s, 0, "COUNT", 99, "MATCH", pick(["ab", "[c]"])],
    ])


def list_key():
    return pick(["l", "l", "l", "m", "m", key()])


def element():
    """With a few long ones, a list is large."""
    return pick(["a", "a", "b", "", b"\xff", "long" * 2000])


def of_one_list():
    k, count = list_key(), pick([0, 1, 2, 3, 30, -1, -2, "x"])
    search = [part for _ in range(rng.randint(0, 2)) for part in (pick(["RANK", "COUNT", "MAXLEN", "RANK", "x"]), pick([0, 1, 2, -1, -2, 5]))]
    return pick([
        *[[pick("LPUSH RPUSH LPUSH RPUSH LPUSHX RPUSHX".split()), k, *(element() for _ in range(rng.randint(1, 4)))]] * 4,
        [pick(["LPOP", "RPOP"]), k, *pick([[], [], [count], pick([[count], [1, 1]])])],
        pick([["LLEN", k], ["LINDEX", k, index()], ["LSET", k, index(), element()], ["TYPE", k]]),
        ["LRANGE", k, *pick([[0, -1], [index(), index()]])],
        # For a WATCH in Redis, LTRIM is a change even if it removes nothing. Nobody watches this list.
        pick([["LTRIM", "l", index(), index()], ["LREM", k, count, element()]]),
        ["LPOS", k, element(), *search],
    ])


def of_several_lists():
    def end():
        return pick(["LEFT", "RIGHT", "left", "right"] * 5 + ["UP"])

    keys = [list_key() for _ in range(rng.randint(1, 3))]
    timeout = pick(["0.001"] * 9 + [-1, "x"])
    many = [pick([len(keys)] * 9 + [0, 9]), *keys, end(), *pick([[], ["COUNT", pick([1, 2, 30, 0])], pick([["COUNT", 2], ["COUNT"]])])]
    return pick([
        [pick(["BLPOP", "BRPOP"]), *keys, timeout],
        pick([["RPOPLPUSH", list_key(), list_key()], ["BRPOPLPUSH", list_key(), list_key(), timeout]]),
        pick([["LMOVE", list_key(), list_key(), end(), end()], ["BLMOVE", list_key(), list_key(), end(), end(), timeout]]),
        pick([["LMPOP", *many], ["BLMPOP", timeout, *many]]),
    ])


def bitfield():
    def operation():
        field = [pick("u1 u4 i5 u16 i16 u63 i64".split() * 3 + ["u64", "x"]), pick([0, 0, 3, 60, "#1", "#2"] * 3 + [-1])]
        amount = pick([0, 1, -1, 15, -17, 70000, 2**62, -(2**62), pick([7, "x"])])
        return pick([["GET", *field], ["SET", *field, amount], ["INCRBY", *field, amount], ["OVERFLOW", pick(["WRAP", "SAT", "sat", "FAIL"])]])

    return [pick(["BITFIELD"] * 5 + ["BITFIELD_RO"]), pick(["bits", "bits", key()]), *(part for _ in range(rng.randint(0, 4)) for part in operation())]


def script_with_several_keys():
    first, second = list_key(), pick([list_key(), key()])
    called = pick([
        ["RPOPLPUSH", first, second], ["LMOVE", first, second, "LEFT", "RIGHT"], ["LMPOP", 2, first, second, "LEFT"], ["RENAME", first, second],
        [pick(["MGET", "DEL", "EXISTS"]), first, second], [pick(["MSET", "MSETNX"]), first, 1, second, 2], ["RPUSH", second, element()],
    ])
    source = "local reply = redis.pcall(unpack(ARGV)) return {reply, KEYS, redis.call('type', KEYS[#KEYS])}"
    return ["EVAL", source, 3, first, first, second, *called]


def for_one_partition():
    watch = lambda: pick([["WATCH", *rng.choices(["m", "m", "a", "h", "z", "bits"], k=rng.randint(1, 2))]] * 5 + [["UNWATCH"]])
    return pick([of_several_lists, of_several_lists, script_with_several_keys, watch])()


def of_one_key():
    if HAS_LISTS and rng.random() < 0.35:
        return pick([of_one_list] * 4 + [bitfield])()
    if rng.random() < 0.4:
        return of_sets()
    return pick([
        lambda: [pick("GET GET GETDEL DEL UNLINK EXISTS TTL PTTL PERSIST INCR DECR STRLEN TYPE".split()), key()],
        lambda: [pick("GET TTL PTTL EXPIRETIME PEXPIRETIME TOUCH".split()), key()],
        lambda: [pick("SETNX SET GETSET APPEND INCRBY DECRBY".split()), key(), value()],
        lambda: ["SET", key(), value(), *options("NX NX XX GET KEEPTTL EX PX EXAT PXAT PERSIST")],
        lambda: ["GETEX", key(), *options("EX PX EXAT PXAT PERSIST PERSIST NX")],
        lambda: [name := pick(["SETEX", "PSETEX"]), key(), duration(name), value()],
        lambda: pick([[pick(["GETRANGE", "SUBSTR"]), key(), index(), index()], ["SETRANGE", key(), index(), value()]]),
        lambda: pick([["INCRBYFLOAT", "float", fraction()], ["HINCRBYFLOAT", hash_key(), "float", fraction()]]),
        lambda: [pick(["HSET", "HMSET"]), hash_key(), *[field(), value(), field(), value()][: pick([2, 2, 3, 4, 4])]],
        lambda: [pick(["HSETNX", "HINCRBY"]), hash_key(), field(), value()],
        lambda: [pick("HGET HEXISTS HSTRLEN HMGET HDEL".split()), hash_key(), field(), *pick([[], [], [field()]])],
        lambda: [pick("HGETALL HGETALL HKEYS HVALS HLEN".split()), hash_key()],
        lambda: ["HSCAN", hash_key(), pick([0, 0, "x"]), *pick([[], ["MATCH", "f*"], ["COUNT", 0], ["TYPE", "hash"]])],
        lambda: [name := pick(["EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT"]), key(), duration(name), *options("NX XX GT LT GT LT OTHER")],
    ])()


def script():
    source, (name, its_key, *rest) = pick(SCRIPTS[:3] + SCRIPTS), of_one_key()
    digest = hashlib.sha1(source.encode()).hexdigest()
    if rng.random() < 0.15:
        return pick([["SCRIPT", "LOAD", source], ["SCRIPT", "EXISTS", digest, "0"], ["SCRIPT", "FLUSH"]])
    count = 1 if rng.random() < 0.9 else pick([-1, 99, "x"])
    return [*pick([["EVAL", source], ["EVALSHA", digest] if count == 1 else ["EVAL", source]]), count, its_key, name, *rest]


def command():
    if HAS_LISTS and rng.random() < 0.15:
        return for_one_partition()
    kind = rng.random()
    if kind < 0.04:
        return [pick(["RENAME", "RENAMENX"]), hash_key(), key()]
    if kind < 0.1:
        return in_any_order()
    if kind < 0.6:
        return of_one_key()
    if kind < 0.72:
        return script()
    if kind < 0.8:
        return [pick(["MGET", "DEL", "EXISTS", "UNLINK"]), *(key() for _ in range(rng.randint(1, 4)))]
    if kind < 0.84:
        return [pick(["MSET", "MSETNX"]), *(part for _ in range(rng.randint(1, 3)) for part in (key(), value())), *pick([[], [], ["odd"]])]
    if kind < 0.92:
        return [pick(["MULTI", "MULTI", "MULTI", "EXEC", "EXEC", "DISCARD"])]
    return pick([
        ["SELECT", pick([0, 0, 1, 15, 16, -1, "x"])], ["PING"], ["PING", value()], ["ECHO", value()], ["NONE", "a", 1],
        ["CLIENT", "SETNAME", pick(["me", "", "a b"])], ["CLIENT", "GETNAME"], ["FLUSHDB", *pick([[], ["ASYNC"], ["x"]])],
        of_one_key()[:1], ["GET", "a", "b"], ["DBSIZE"], ["KEYS", pick(["*", "a*", "?", "[ah]"])], pick([["DBSIZE"], ["FLUSHALL"]]),
    ])


def in_transaction():
    """More often than others, commands that depend on the earlier ones of other keys."""
    chosen = pick([command] * 6 + [
        lambda: [pick(["RENAME", "RENAME", "RENAMENX"]), pick([hash_key(), "s", "z"]), pick([key(), key(), "s"])],
        lambda: pick([["MSETNX", key(), value(), key(), value()], ["DBSIZE"], ["KEYS", pick(["*", "a*"])], ["PUBLISH", "a", 1]]),
    ])()
    return in_transaction() if chosen[0] in ("MULTI", "EXEC", "DISCARD", "WATCH") else chosen


def pipeline():
    is_transaction = rng.random() < float(os.environ["TRANSACTIONS"])
    if is_transaction:
        # The commands before the transaction may change what it watches.
        if HAS_LISTS and rng.random() < 0.3:
            yield from [["WATCH", "m", pick(["a", "h", "z"])], of_one_key(), of_one_key()]
        yield ["MULTI"]
    for _ in range(rng.randint(1, 10)):
        chosen = in_transaction() if is_transaction else command()
        if chosen == ["EXEC"] and HAS_LISTS:
            # If WATCH stops this transaction, the scripts must be flushed before the next command.
            break
        if chosen == ["DBSIZE"]:
            # Redis counts a key that was set with a time in the past, until a command looks for it.
            yield ["EXISTS", *KEYS, "h", "s", "z", "l", "m"]
        yield chosen
    yield ["EXEC"]


def same(command, ours, theirs):
    if ours[0] != theirs[0]:
        return False
    if ("*", b"-1") in (ours, theirs):
        return ours == theirs
    if ours[0] in "*~" and command[0] in ("KEYS", "HRANDFIELD", "ZRANDMEMBER", "SRANDMEMBER", "SMEMBERS", "SPOP"):
        return sorted(ours[1]) == sorted(theirs[1])
    if ours[0] == "*":
        return len(ours[1]) == len(theirs[1]) and all(map(same, [command] * len(ours[1]), ours[1], theirs[1]))
    if ours[0] == ":" and {"TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"} & set(command) and int(theirs[1]) > 0:
        return abs(int(ours[1]) - int(theirs[1])) < (5000_000 if {"PTTL", "PEXPIRETIME"} & set(command) else 5000) and int(ours[1]) > 0
    if ours[0] == "-" and command[0] in ("EVAL", "EVALSHA", "SCRIPT"):
        # Redis adds where the script failed.
        return theirs[1].startswith(ours[1])
    if command[0] in ("EVAL", "EVALSHA") and ours == (":", b"%d" % (2**63 - 1)):
        # In Lua this is 2^63, which Redis converts as the processor does.
        return abs(int(theirs[1])) >= 2**63 - 1
    if "ZSCAN" in command and ours[0] == "$" and b"e+1" in ours[1]:
        # Redis writes these scores with an exponent only in large sets.
        return float(ours[1]) == float(theirs[1])
    return ours == theirs


pairs = [(Connection(port), Connection(os.environ["REDIS"])) for port in sys.argv[1:]]
for connection in pairs[1]:
    assert connection.send([["HELLO", 3]])[0][0] == "%"
history, kinds = collections.deque(maxlen=40), collections.Counter()
for _ in range(ROUNDS):
    number = rng.randrange(len(pairs))
    commands, queued, is_stopped = list(pipeline()), [], False
    ours, theirs = (connection.send(commands) for connection in pairs[number])
    for sent, our, their in zip(commands, ours, theirs):
        history.append(f"{number}: {sent} -> {our}".replace("long" * 2000, "LONG"))
        is_stopped |= sent == ["EXEC"] and their in [("*", b"-1"), ("_", b"")]
        is_executed = sent == ["EXEC"] and our[0] == their[0] == "*" and b"-1" not in (our[1], their[1]) and len(our[1]) == len(their[1])
        is_same = all(map(same, queued, our[1], their[1])) if is_executed else same(sent, our, their)
        assert is_same, "\n".join([f"seed {SEED}", *history, f"Redis: {their}"])
        queued = [] if sent == ["MULTI"] and their[0] == "+" else queued + [sent] * (their == ("+", b"QUEUED"))
        kinds.update(kind for kind, _ in [our, *(our[1] if is_executed else [])])
    if is_stopped:
        # A transaction that WATCH has stopped has still loaded or flushed its scripts.
        for connection in pairs[number]:
            connection.send([["SCRIPT", "FLUSH"]])
    if rng.random() < 0.2:
        pattern = "".join(rng.choices(["*", "*", "?", "a", "b", "[a-b]", "[^a]", "\\*", "[b"], k=rng.randint(1, 3)))
        kind = pick([[], [], ["TYPE", pick(["hash", "set", "zset", "list"])], ["TYPE", "string"]])
        ours, theirs = (connection.scan(pattern, *kind) - {("$", b"")} for connection in pairs[number])
        assert ours == theirs, (SEED, pattern, ours, theirs)
assert kinds["-"] < kinds.total() / 2 and all(kinds[kind] > 10 for kind in "+-:$*_"), kinds
print(kinds.total(), "replies:", dict(kinds))

for sums in [["0.1", "0.2"], ["10.5", "0.1"], ["5.0e3", "2.0e2"], ["1e-5", "-1"], [2**62, 1]]:
    ours, theirs = (it.send([["SET", "float", 0], *(["INCRBYFLOAT", "float", part] for part in sums)]) for it in pairs[0])
    assert ours == theirs, (ours, theirs)


def for_channels():
    channels = rng.choices(["a", "ab", "b", b"\xff"], k=rng.randint(1, 2))
    return pick([
        [pick(["SUBSCRIBE", "UNSUBSCRIBE"]), *channels],
        # No channel matches two of them, whose order would be open.
        [pick(["PSUBSCRIBE", "PUNSUBSCRIBE"]), pick(["a*", "[b]"])],
        ["PING"], ["GET", "none"],
    ]), pick([
        *[["PUBLISH", channels[0], value()]] * 4,
        ["PUBSUB", "NUMSUB", *channels], ["PUBSUB", "NUMPAT"], ["PUBSUB", "CHANNELS", pick(["a?", "b*"])],
    ])


def compare_channels():
    subscribers = [(Connection(port), Connection(os.environ["REDIS"])) for port in sys.argv[1:] * 2]
    try:
        for connection in subscribers[0]:
            connection.send([["HELLO", 3]])
        for _ in range(ROUNDS // 5):
            for pair, commands in zip([pick(subscribers), pick(pairs)], zip(*(for_channels() for _ in range(3)))):
                ours, theirs = (connection.exchange(commands) for connection in pair)
                assert ours == theirs, (SEED, commands, ours, theirs)
        for pair in subscribers:
            ours, theirs = (it.exchange([["UNSUBSCRIBE"], ["PUNSUBSCRIBE"], ["UNSUBSCRIBE"]]) for it in pair)
            assert len(ours) == len(theirs) and ours[-2:] == theirs[-2:], (SEED, ours, theirs)
    except (AssertionError, IndexError, OSError):
        # An election on a busy machine disconnects all subscribers, which ends the comparison.
        if term() == first_term:
            raise


def term():
    return json.load(urllib.request.urlopen(os.environ["HTTP"] + "/status"))["partitions"][0]["term"]


first_term = term()
compare_channels()
