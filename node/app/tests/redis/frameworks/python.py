"""Flask-Caching, django-redis, and the result backend of Celery."""

import datetime, itertools, sys
from unittest import TestCase

import celery, flask, flask_caching
from celery.contrib.testing.worker import start_worker
from django.conf import settings

URLS = [f"redis://127.0.0.1:{port}/{at}" for at, port in enumerate(sys.argv[1:])]

site, calls = flask.Flask("site"), itertools.count()
cache = flask_caching.Cache(site, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": URLS[0]})
site.route("/")(cache.cached()(lambda: str(next(calls))))
memoized = cache.memoize()(lambda argument: next(calls))
assert [site.test_client().get("/").text for _ in range(2)] == ["0", "0"]
with site.app_context():
    assert [memoized("a"), memoized("b"), memoized("a")] == [1, 2, 1]
    cache.delete_memoized(memoized)
    assert memoized("a") == 3 and cache.add("n", 1) and not cache.add("n", 2) and cache.cache.inc("n", 2) == 3
    assert cache.set_many({"a": [1], "b": 2}) and cache.get_many("a", "b", "c") == [[1], 2, None]
    assert cache.delete_many("a") and not cache.has("a") and cache.clear() and cache.get("b") is None

settings.configure(SECRET_KEY="test", CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URLS[1]}})
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache

cache.set_many({f"page:{at}": at for at in range(300)})
assert len(cache.keys("page:*")) == len(list(cache.iter_keys("page:*"))) == 300 and cache.incr("page:1", 4) == 5
assert cache.delete_pattern("page:1*") == 111 and cache.get_many(["page:1", "page:2"]) == {"page:2": 2}
assert cache.persist("page:2") and cache.ttl("page:2") is None and cache.touch("page:2", 1000) and cache.pttl("page:2") > 300_000
tomorrow = datetime.datetime.now() + datetime.timedelta(days=1)
assert cache.expire_at("page:2", tomorrow) and cache.pexpire_at("page:3", tomorrow) and cache.ttl("page:3") > 80_000
assert cache.incr_version("page:2") == 2 and cache.get("page:2", version=2) == 2 and cache.get_or_set("made", "x") == "x"
assert cache.hset("h", "field", [1]) and cache.hkeys("h") == ["field"] and cache.hdel("h", "field") and not cache.hlen("h")
assert cache.sadd("s", "a", "b", 3) == 3 and cache.srem("s", "b") and cache.smembers("s") == set(cache.sscan_iter("s")) == {"a", 3}
assert cache.sismember("s", 3) and cache.spop("s") in ("a", 3) and cache.scard("s") == 1
assert cache.zadd("z", {"a": 2, "b": 1.5}) == 2 and cache.zincrby("z", 1, "b") == 2.5 and cache.zrange("z", 0, -1) == ["a", "b"]
with cache.lock("report"):
    assert not cache.lock("report").acquire(blocking=False)
session = SessionStore()
session["user"] = "ada"
session.cycle_key()
assert SessionStore(session.session_key)["user"] == "ada"
cache.clear()
assert cache.keys("*") == []

app = celery.Celery(broker="memory://", backend=URLS[2])


@app.task
def divide(left, right):
    return left / right


with start_worker(app, perform_ping_check=False):
    result = divide.delay(6, 3)
    assert result.get(60) == 2 and (divide.s(8, 2) | divide.s(4))().get(60) == 1
    result.forget()
    assert app.AsyncResult(result.id).state == "PENDING"
    results = celery.group(divide.s(at, 1) for at in range(10))()
    results.save()
    assert results.get(60) == app.GroupResult.restore(results.id).get(60) == list(range(10))
    TestCase().assertRaises(ZeroDivisionError, divide.delay(1, 0).get, 60)
