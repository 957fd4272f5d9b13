<?php
// Ordinary work of phpredis with its defaults, and PHP's sessions.

function same($actual, $expected) {
    if ($actual !== $expected) {
        throw new Exception(var_export($actual, true) . ' is not ' . var_export($expected, true));
    }
}

[$first, $second] = [new Redis(), new Redis()];
$first->connect('127.0.0.1', (int) $argv[1]);
$second->connect('127.0.0.1', (int) $argv[2]);

same($first->setex('page:home', 60, 'hello'), true);
same($second->mget(['page:home', 'page:missing']), ['hello', false]);
same($first->multi()->hSet('session:php', 'user', 'ann')->expire('session:php', 900)->incr('logins')->exec(), [1, true, 1]);
same($second->pipeline()->hGetAll('session:php')->get('logins')->exec(), [['user' => 'ann'], '1']);

$release = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
same($first->set('lock:report', 'first', ['nx', 'ex' => 60]), true);
same($second->set('lock:report', 'second', ['nx', 'ex' => 60]), false);
same($second->eval($release, ['lock:report', 'second'], 1), 0);
same($first->eval($release, ['lock:report', 'first'], 1), 1);

[$cursor, $keys] = [null, []];
while (($page = $second->scan($cursor, 'page:*')) !== false) {
    $keys = [...$keys, ...$page];
}
same($keys, ['page:home']);

ini_set('session.save_handler', 'redis');
ini_set('session.save_path', "tcp://127.0.0.1:$argv[3]");
same(session_start(), true);
$_SESSION['cart'] = [1, 2];
session_write_close();
$_SESSION = [];
same(session_start(), true);
same($_SESSION, ['cart' => [1, 2]]);
same($first->exists('PHPREDIS_SESSION:' . session_id()), 1);
same(session_destroy(), true);
