const assert = require('node:assert/strict');
const Redis = require('ioredis');

async function main() {
  const redis = new Redis(`redis://127.0.0.1:${process.argv[2]}/3`);
  assert.equal(await redis.set('lock', 'me', 'PX', 600000, 'NX'), 'OK');
  assert.equal(await redis.set('lock', 'you', 'PX', 600000, 'NX'), null);
  const lua = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";
  redis.defineCommand('unlock', {numberOfKeys: 1, lua});
  assert.deepEqual([await redis.unlock('lock', 'you'), await redis.unlock('lock', 'me')], [0, 1]);
  assert.deepEqual(await redis.multi().incr('n').expire('n', 600).exec(), [[null, 1], [null, 1]]);
  const bytes = Buffer.from([0, 255, 13, 10]);
  assert.deepEqual(await redis.pipeline().set(bytes, bytes).getBuffer(bytes).exec(), [[null, 'OK'], [null, bytes]]);
  const keys = Array.from({length: 700}, (_, number) => `key:${number}`);
  await redis.mset(Object.fromEntries(keys.map(key => [key, key])));
  assert.deepEqual(await redis.mget(keys), keys);
  assert.deepEqual((await redis.scanStream({match: 'key:*'}).toArray()).flat().sort(), keys.sort());
  // ioredis sends a script only once on a connection, and does not recover from NOSCRIPT in a transaction.
  for (const key of keys.slice(0, 60)) await redis.set(key, Buffer.alloc(300000));
  assert.deepEqual(await redis.multi().set('lock', 'me').unlock('lock', 'me').exec(), [[null, 'OK'], [null, 1]]);
  assert.equal(await redis.quit(), 'OK');
}

main().catch(error => {
  console.error(error);
  process.exit(1);
});
