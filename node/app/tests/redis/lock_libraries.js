// Takes locks at the first line of input. At the second one, all members have crashed.
const assert = require('node:assert/strict');
const Redis = require('ioredis');
const {Mutex, Semaphore} = require('redis-semaphore');
const Redlock = require('redlock').default;

const HOUR = 3600000;

async function main() {
  const input = require('node:readline').createInterface({input: process.stdin})[Symbol.asyncIterator]();
  const redis = new Redis(`redis://127.0.0.1:${process.argv[2]}`).on('error', () => {});
  const options = {lockTimeout: HOUR, acquireAttemptsLimit: 1};
  const [redlock, mutex] = [new Redlock([redis], {retryCount: 0}), new Mutex(redis, 'report', options)];
  await input.next();
  const lock = await redlock.acquire(['orders'], HOUR);
  await mutex.acquire();
  // A lock on several resources needs one partition, as lists do.
  const hasLists = await redis.llen('none').then(() => true, () => false);
  await (hasLists ? redlock.acquire(['a', 'b'], HOUR) : assert.rejects(redlock.acquire(['a', 'b'], HOUR)));
  const enter = () => new Semaphore(redis, 'pool', 2, options).tryAcquire();
  assert.deepEqual([await enter(), await enter(), await enter()], [true, true, false]);
  assert.equal(await redis.hsetnx('owners', 'import', 'me'), 1);
  assert.equal(await redis.msetnx('left', 'me', 'old', 'me'), 1);
  await redis.rename('old', 'right');
  await Promise.all([redis.set('sum', 0, 'NX'), ...Array.from({length: 100}, () => redis.incr('sum'))]);
  console.log('progress');

  await input.next();
  assert.deepEqual(await redis.mget('left', 'old', 'right', 'sum'), ['me', null, 'me', '100']);
  assert.equal(await redis.hsetnx('owners', 'import', 'you'), 0);
  await assert.rejects(redlock.acquire(['orders'], HOUR));
  assert.equal(await redis.exists('a', 'b'), hasLists ? 2 : 0);
  assert.equal(await new Mutex(redis, 'report', options).tryAcquire(), false);
  assert.equal(await enter(), false);
  await (await lock.extend(HOUR)).release();
  await mutex.release();
  assert.equal(await redis.exists('orders', 'mutex:report'), 0);
  console.log('progress');
}

main().then(() => process.exit(0), error => {
  console.error(error);
  process.exit(1);
});
