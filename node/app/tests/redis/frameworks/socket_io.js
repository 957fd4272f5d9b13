// A server of socket.io on each member, with a client each.
const assert = require('node:assert/strict');
const {once} = require('node:events');
const {createAdapter} = require('@socket.io/redis-adapter');
const {createClient} = require('redis');
const {Server} = require('socket.io');
const {io} = require('socket.io-client');

const next = (socket, event) => new Promise(resolve => socket.once(event, resolve));

async function start(port) {
  const [publisher, subscriber] = await Promise.all([0, 1].map(() => createClient({url: `redis://127.0.0.1:${port}`}).connect()));
  const http = require('node:http').createServer().listen(0, '127.0.0.1');
  await once(http, 'listening');
  const server = new Server(http, {adapter: createAdapter(publisher, subscriber)});
  server.on('port', answer => answer(port));
  const client = io(`http://127.0.0.1:${http.address().port}`).on('port', answer => answer(port));
  await Promise.all([next(client, 'connect'), subscriber.ping()]);
  return {server, client};
}

async function main() {
  const ports = process.argv.slice(2).sort();
  const all = await Promise.all(ports.map(start));
  const {server} = all[0];
  assert.equal((await server.fetchSockets()).length, 3);
  assert.deepEqual((await server.serverSideEmitWithAck('port')).sort(), ports.slice(1));
  assert.deepEqual((await server.timeout(60000).emitWithAck('port')).sort(), ports);
  server.in(all[2].client.id).socketsJoin('room');
  const received = all.map(async ({client}) => {
    const numbers = [];
    await next(client.on('number', number => numbers.push(number)), 'end');
    return numbers;
  });
  const numbers = [...Array(2000).keys()];
  numbers.forEach(number => server.to('room').emit('number', number));
  server.emit('end', Buffer.from([0, 255]));
  assert.deepEqual(await Promise.all(received), [[], [], numbers]);
}

setTimeout(() => assert.fail('timed out'), 120000);
main().then(() => process.exit(0), error => {
  console.error(error);
  process.exit(1);
});
