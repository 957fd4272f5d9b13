<?php
// What the manual says about errors in phpredis.

$redis = new Redis();
$redis->connect('127.0.0.1', (int) $argv[1]);

// Laravel's queue adds a job like this, and ignores the result.
$push = "redis.call('rpush', KEYS[1], ARGV[1]) redis.call('rpush', KEYS[2], 1)";
$calls = [
    'EVAL' => fn() => $redis->eval($push, ['queues:default', 'queues:default:notify', 'job'], 2),
    'EVALSHA' => fn() => $redis->evalSha($redis->script('load', $push), ['a', 'b', 'job'], 2),
    'an undeclared key' => fn() => $redis->eval("return redis.call('get', KEYS[1] .. ':other')", ['a'], 1),
    'RPUSH' => fn() => $redis->rPush('queues:default', 'job'),
];
foreach ($calls as $name => $call) {
    try {
        $result = $call();
        throw new Exception("$name returned " . var_export($result, true));
    } catch (RedisException $error) {
        if (!str_starts_with($error->getMessage(), 'UNSUPPORTED ')) {
            throw $error;
        }
    }
}

$redis->clearLastError();
if ($redis->xAdd('events', '*', ['a' => 1]) !== false || !str_starts_with($redis->getLastError(), 'ERR unknown command')) {
    throw new Exception('XADD has not returned false, with its error in getLastError()');
}
