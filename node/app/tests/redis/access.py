"""A cluster with the tokens `full` and `reads` that requires TLS."""

import json, os, socket, ssl, sys, time

import redis

PORT = int(sys.argv[1])


class Raw:
    def __init__(self, tls=True):
        self.socket = socket.create_connection(("127.0.0.1", PORT), timeout=60)
        if tls:
            context = ssl.create_default_context(cafile=os.environ["CA"])
            self.socket = context.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.lines = self.socket.makefile("rb")

    def __call__(self, line):
        self.socket.sendall(line.encode() + b"\r\n")
        reply = self.lines.readline().decode().strip()
        return self.lines.readline().decode().strip() if reply[:1] == "$" and reply != "$-1" else reply


def client(login):
    return redis.from_url(f"rediss://{login}@127.0.0.1:{PORT}", ssl_ca_certs=os.environ["CA"])


full = client(":full")
assert full.set("k", "1") and client("b:reads").get("k") == b"1"
commands = [name.decode() for name in full.command_list()]
assert len(commands) == 137
for name in set(commands) - {"quit"}:
    plain, nobody = Raw(tls=False), Raw()
    for arguments in ["", " k", " k 1", " k 1 2"]:
        assert "requires TLS" in plain("auth full") and plain(name + arguments).startswith("-ERR")
        assert nobody(name + arguments).startswith("-"), name
        assert nobody("get k").startswith("-NOAUTH")
for login in ["auth wrong", "auth b full", "hello 3 auth default wrong"]:
    nobody = Raw()
    assert nobody(login).startswith("-WRONGPASS") and nobody("get k").startswith("-NOAUTH")
assert "unauthenticated" in Raw()("*1\r\n$100000")

reader = Raw()
assert reader("auth reads") == "+OK"
writes = "set mset setex setnx getdel getex del unlink expire pexpire persist incr decr incrby decrby append"
writes += " psetex getset setrange incrbyfloat expireat pexpireat rename renamenx msetnx flushall publish"
writes += " hset hmset hsetnx hdel hincrby hincrbyfloat"
writes += " sadd srem spop zadd zincrby zrem zpopmin zpopmax zremrangebyrank zremrangebyscore zremrangebylex"
writes += " lpush rpush lpushx rpushx lpop rpop lset ltrim lrem blpop brpop lmove blmove rpoplpush brpoplpush lmpop blmpop bitfield"
for name in writes.split() + ["flushdb", "eval", "evalsha", "script"]:
    replies = {reader(name + arguments).split()[0] for arguments in ["", " k", " k 1", " k 1 2", " k 1 2 3", " k 1 2 3 4"]}
    assert replies - {"-ERR"} == {"-NOPERM"}, name
assert [reader(line).split()[0] for line in ["multi", "del k", "exec"]] == ["+OK", "-NOPERM", "-EXECABORT"]
assert (reader("get k"), reader("ttl k")) == ("1", ":-1")

subscriber = Raw()
assert (subscriber("auth reads"), subscriber("subscribe news")) == ("+OK", "*3")

with open(os.environ["TOKENS"], "w") as tokens:
    json.dump({"tokens": [{"name": "a", "token": "full"}]}, tokens)
deadline = time.monotonic() + 60
while (reply := reader("get k")) == "1":
    assert time.monotonic() < deadline, "the removed token still works"
    time.sleep(0.02)
assert reply.startswith("-NOAUTH") and full.get("k") == b"1"
full.publish("news", "secret")
assert b"secret" not in subscriber.lines.read()
