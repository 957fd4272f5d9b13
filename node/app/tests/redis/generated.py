"""Sends the same random commands to Redis and to the members, and compares the replies."""

import collections, hashlib, os, random, socket, sys, time

SEED, ROUNDS = int(os.environ["SEED"]), int(os.environ["ROUNDS"])
rng = random.Random(SEED)
pick = rng.choice


class Connection:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", int(port)), timeout=60)
        self.input = self.socket.makefile("rb")

    def send(self, commands):
        def encoded(command):
            parts = [part if isinstance(part, bytes) else str(part).encode() for part in command]
            return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)

        self.socket.sendall(b"".join(map(encoded, commands)))
        return [self.read() for _ in commands]

    def read(self):
        line = self.input.readline()[:-2]
        kind, rest = chr(line[0]), line[1:]
        if kind == "$" and rest != b"-1":
            return kind, self.input.read(int(rest) + 2)[:-2]
        if kind in "*%":
            return kind, [self.read() for _ in range(int(rest) * (2 if kind == "%" else 1))]
        return kind, rest

    def scan(self, pattern):
        cursor, keys = None, set()
        while cursor != b"0":
            [(_, [(_, cursor), (_, found)])] = self.send([["SCAN", cursor or 0, "MATCH", pattern]])
            keys.update(found)
        return keys


def key():
    return pick(["a", "a", "b", "ab", "ä", "", b"\xff", b"\0at", "*"])


def value():
    return pick([0, 1, -7, 41, 2**63 - 1, -(2**63), 2**63, "007", "+1", "-0", " 1", "1.5", "", "text", b"\xff\r\n"])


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
    "error('failed')",
    "return unknown",
    "return (",
]


def of_one_key():
    return pick([
        lambda: [pick("GET GET GETDEL DEL UNLINK EXISTS TTL PTTL PERSIST INCR DECR STRLEN TYPE".split()), key()],
        lambda: [pick("GET TTL PTTL".split()), key()],
        lambda: [pick("SETNX SET APPEND INCRBY DECRBY".split()), key(), value()],
        lambda: ["SET", key(), value(), *options("NX NX XX GET KEEPTTL EX PX EXAT PXAT PERSIST")],
        lambda: ["GETEX", key(), *options("EX PX EXAT PXAT PERSIST PERSIST NX")],
        lambda: ["SETEX", key(), duration("EX"), value()],
        lambda: [name := pick(["EXPIRE", "PEXPIRE"]), key(), duration(name), *options("NX XX GT LT GT LT OTHER")],
    ])()


def script():
    source, (name, its_key, *rest) = pick(SCRIPTS[:3] + SCRIPTS), of_one_key()
    digest = hashlib.sha1(source.encode()).hexdigest()
    if rng.random() < 0.15:
        return pick([["SCRIPT", "LOAD", source], ["SCRIPT", "EXISTS", digest, "0"], ["SCRIPT", "FLUSH"]])
    count = 1 if rng.random() < 0.9 else pick([-1, 99, "x"])
    return [*pick([["EVAL", source], ["EVALSHA", digest] if count == 1 else ["EVAL", source]]), count, its_key, name, *rest]


def command():
    kind = rng.random()
    if kind < 0.6:
        return of_one_key()
    if kind < 0.72:
        return script()
    if kind < 0.8:
        return [pick(["MGET", "DEL", "EXISTS", "UNLINK"]), *(key() for _ in range(rng.randint(1, 4)))]
    if kind < 0.84:
        return ["MSET", *(part for _ in range(rng.randint(1, 3)) for part in (key(), value())), *pick([[], [], ["odd"]])]
    if kind < 0.92:
        return [pick(["MULTI", "MULTI", "MULTI", "EXEC", "EXEC", "DISCARD"])]
    return pick([
        ["SELECT", pick([0, 0, 1, 15, 16, -1, "x"])], ["PING"], ["PING", value()], ["ECHO", value()], ["NONE", "a", 1],
        ["CLIENT", "SETNAME", pick(["me", "", "a b"])], ["CLIENT", "GETNAME"], ["FLUSHDB", *pick([[], ["ASYNC"], ["x"]])],
        of_one_key()[:1], ["GET", "a", "b"],
    ])


def same(command, ours, theirs):
    if ours[0] != theirs[0]:
        return False
    if ours[0] == "*":
        return len(ours[1]) == len(theirs[1]) and all(map(same, [command] * len(ours[1]), ours[1], theirs[1]))
    if ours[0] == ":" and ("TTL" in command or "PTTL" in command) and int(theirs[1]) > 0:
        return abs(int(ours[1]) - int(theirs[1])) < (5000_000 if "PTTL" in command else 5000) and int(ours[1]) > 0
    if ours[0] == "-" and command[0] in ("EVAL", "EVALSHA", "SCRIPT"):
        # Redis adds where the script failed.
        return theirs[1].startswith(ours[1])
    if command[0] in ("EVAL", "EVALSHA") and ours == (":", b"%d" % (2**63 - 1)):
        # In Lua this is 2^63, which Redis converts as the processor does.
        return abs(int(theirs[1])) >= 2**63 - 1
    return ours == theirs


pairs = [(Connection(port), Connection(os.environ["REDIS"])) for port in sys.argv[1:]]
for connection in pairs[1]:
    assert connection.send([["HELLO", 3]])[0][0] == "%"
history, kinds = collections.deque(maxlen=40), collections.Counter()
for _ in range(ROUNDS):
    number = rng.randrange(len(pairs))
    commands, queued = [command() for _ in range(rng.randint(1, 10))] + [["EXEC"]], []
    ours, theirs = (connection.send(commands) for connection in pairs[number])
    for sent, our, their in zip(commands, ours, theirs):
        history.append(f"{number}: {sent} -> {our}")
        is_executed = sent == ["EXEC"] and our[0] == their[0] == "*" and len(our[1]) == len(their[1])
        is_same = all(map(same, queued, our[1], their[1])) if is_executed else same(sent, our, their)
        assert is_same, "\n".join([f"seed {SEED}", *history, f"Redis: {their}"])
        queued = [] if sent == ["MULTI"] and their[0] == "+" else queued + [sent] * (their == ("+", b"QUEUED"))
        kinds[our[0]] += 1
    if rng.random() < 0.2:
        pattern = "".join(rng.choices(["*", "*", "?", "a", "b", "[a-b]", "[^a]", "\\*", "[b"], k=rng.randint(1, 3)))
        ours, theirs = (connection.scan(pattern) - {("$", b"")} for connection in pairs[number])
        assert ours == theirs, (SEED, pattern, ours, theirs)
assert kinds["-"] < kinds.total() / 2 and all(kinds[kind] > 20 for kind in "+-:$*_"), kinds
print(kinds.total(), "replies:", dict(kinds))
