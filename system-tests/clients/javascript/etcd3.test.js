// Calls each function of the npm package `etcd3`. ETCD_ADDRESS is a server without keys and users, such as
// 127.0.0.1:2379.
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { after, afterEach, test } = require('node:test');
const { Etcd3, Range } = require('etcd3');
const errors = require('etcd3');

const hosts = process.env.ETCD_ADDRESS;
assert(hosts, 'ETCD_ADDRESS is not set');
const connect = (options) => new Etcd3({ hosts, ...options });
const client = connect();
after(() => client.close());
afterEach(() => client.delete().all());

const fill = async (pairs) => {
  for (const [key, value] of Object.entries(pairs)) await client.put(key).value(value);
};

// Resolves with the arguments of the next event.
const next = (emitter, name) => once(emitter, name, { signal: AbortSignal.timeout(10_000) });

test('one key is read in every form', async () => {
  await fill({ text: 'bar', number: 42, json: '{"a":[1]}', bytes: Buffer.from([0, 255]) });
  assert.equal(await client.get('text').string(), 'bar');
  assert.equal(await client.get('text'), 'bar');
  assert.equal(await client.get('number').number(), 42);
  assert.deepEqual(await client.get('json').json(), { a: [1] });
  assert.deepEqual(await client.get('bytes').buffer(), Buffer.from([0, 255]));
  assert.equal(await client.get('none').string(), null);
  assert.equal(await client.get('none').exists(), false);
  assert.equal(await client.get('text').serializable(true).exists(), true);
  const { header, kvs, count } = await client.get('text').exec();
  assert.deepEqual([kvs.length, count, kvs[0].version], [1, '1', '1']);
  assert(Number(header.revision) > 1);
});

test('many keys are selected, sorted and limited', async () => {
  await fill({ a: 3, b1: 2, b2: 1, c: 0 });
  assert.deepEqual(await client.getAll().prefix('b').strings(), { b1: '2', b2: '1' });
  assert.deepEqual(await client.getAll().prefix('').keys(), ['a', 'b1', 'b2', 'c']);
  assert.deepEqual(await client.getAll().inRange({ start: 'b', end: 'c' }).numbers(), { b1: 2, b2: 1 });
  assert.deepEqual(await client.getAll().inRange({ prefix: 'b' }).json(), { b1: 2, b2: 1 });
  assert.deepEqual(await client.getAll().all().buffers(), {
    a: Buffer.from('3'), b1: Buffer.from('2'), b2: Buffer.from('1'), c: Buffer.from('0'),
  });
  assert.equal(await client.getAll().all().count(), 4);
  assert.deepEqual(await client.getAll().all().sort('Value', 'Ascend').limit(2).keys(), ['c', 'b2']);
  assert.deepEqual(await client.getAll().all().sort('Key', 'Descend').limit(1).keyBuffers(), [Buffer.from('c')]);
  const { kvs, more } = await client.getAll().all().limit(3).exec();
  assert.deepEqual([kvs.length, more], [3, true]);
});

test('a range can be read from a key to the end', async () => {
  await fill({ a: 3, b: 2, c: 0 });
  assert.deepEqual(await client.getAll().inRange({ start: 'b', end: '\0' }).keys(), ['b', 'c']);
});

test('earlier revisions and revisions of keys select what is read', async () => {
  const { header: first } = await client.put('a').value(1);
  const { header: second } = await client.put('b').value(2);
  await client.put('a').value(3);
  assert.equal(await client.get('a').revision(first.revision).string(), '1');
  const all = () => client.getAll().all();
  assert.deepEqual(await all().minModRevision(second.revision).keys(), ['a', 'b']);
  assert.deepEqual(await all().maxModRevision(second.revision).keys(), ['b']);
  assert.deepEqual(await all().minCreateRevision(second.revision).keys(), ['b']);
  assert.deepEqual(await all().maxCreateRevision(first.revision).keys(), ['a']);
});

test('puts and deletes return the previous records', async () => {
  await client.put('a').value(1);
  assert.equal((await client.put('a').value(2).getPrevious()).value.toString(), '1');
  await client.put('a').touch();
  await client.put('a').value(3).ignoreLease();
  assert.equal(await client.get('a').string(), '3');
  await fill({ b1: 1, b2: 2, c: 3 });
  assert.equal((await client.delete().prefix('b')).deleted, '2');
  assert.equal((await client.delete().key('a').getPrevious())[0].value.toString(), '3');
  assert.equal((await client.delete().inRange({ start: 'a', end: 'd' })).deleted, '1');
  await fill({ a: 1, b: 2, c: 3 });
  assert.equal((await client.delete().range(new Range('b', '\0')).exec()).deleted, '2');
  assert.deepEqual(await client.getAll().all().keys(), ['a']);
});

test('transactions compare and branch', async () => {
  const lock = () =>
    client.if('lock', 'Create', '==', 0).then(client.put('lock').value('me')).else(client.get('lock')).commit();
  assert.equal((await lock()).succeeded, true);
  const { succeeded, responses } = await lock();
  assert.equal(succeeded, false);
  assert.equal(responses[0].response_range.kvs[0].value.toString(), 'me');
  const compares = client.if('lock', 'Value', '==', 'me').and('lock', 'Version', '<', 2).and('lock', 'Mod', '>', 0);
  assert.equal((await compares.then(client.delete().key('lock')).commit()).succeeded, true);
});

test('software transactions are repeated after a conflict', async () => {
  await fill({ one: 100, two: 0 });
  for (const isolation of [1, 2, 3]) {
    let runs = 0;
    await client.stm({ isolation, retries: 3, prefetch: ['one'] }).transact(async (tx) => {
      const [one, two] = [await tx.get('one').number(), await tx.get('two').number()];
      if (runs++ === 0) await client.put('one').value(one + 1);
      await tx.put('one').value(one - 10);
      await tx.put('two').value(two + 10);
      await tx.delete().key('none');
    });
    // `ReadCommitted` has no conflicts.
    assert.equal(runs, isolation < 3 ? 2 : 1);
  }
  assert.deepEqual(await client.getAll().all().numbers(), { one: 72, two: 30 });
  await client.stm().transact((tx) => tx.put('one').value(1));
  assert.equal(await client.get('one').number(), 1);
});

test('a namespace is a prefix', async () => {
  const names = client.namespace('user1/');
  await names.put('a').value(1);
  await client.put('b').value(2);
  assert.deepEqual(await names.getAll().all().keys(), ['a']);
  assert.equal(await client.get('user1/a').string(), '1');
  assert.equal((await names.delete().all()).deleted, '1');
  assert.equal(await client.get('b').string(), '2');
});

test('a lease is renewed until it is revoked, and its keys go with it', async () => {
  const lease = client.lease(2);
  await lease.put('leased').value(1);
  const [answer] = await next(lease, 'keepaliveSucceeded');
  assert.equal(answer.TTL, '2');
  assert.equal((await lease.keepaliveOnce()).TTL, '2');
  await lease.revoke();
  assert.equal(lease.revoked(), true);
  assert.equal(await client.get('leased').string(), null);
});

test('the loss of a lease is reported', async () => {
  const lease = client.lease(60);
  const id = await lease.grant();
  await client.leaseClient.leaseRevoke({ ID: id });
  const lost = next(lease, 'lost');
  await assert.rejects(lease.keepaliveOnce(), errors.EtcdLeaseInvalidError);
  assert((await lost)[0] instanceof errors.EtcdLeaseInvalidError);
  const released = client.lease(2, { autoKeepAlive: false });
  const watcher = await client.watch().key('short').create();
  const deleted = next(watcher, 'delete');
  await released.put('short').value(1);
  released.release();
  await deleted;
  await watcher.cancel();
});

test('a lock excludes others', async () => {
  const lock = await client.lock('resource').ttl(10).acquire();
  assert(await lock.leaseId());
  await assert.rejects(client.lock('resource').acquire(), errors.EtcdLockFailedError);
  await lock.release();
  assert.equal(await client.lock('resource').do(async () => 'done'), 'done');
});

test('an election has one leader, which others observe', async () => {
  const election = client.election('job', 5);
  const observer = await election.observe();
  const first = await election.campaign('one').wait();
  if (observer.leader() !== 'one') await next(observer, 'change');
  const second = election.campaign('two');
  assert.equal(await election.leader(), 'one');
  assert.match(await first.getCampaignKey(), /^election\/job\//);
  let change = next(observer, 'change');
  await first.proclaim('new');
  assert.deepEqual(await change, ['new']);
  const elected = second.wait();
  change = next(observer, 'change');
  await first.resign();
  await elected;
  await change;
  while (observer.leader() !== 'two') await next(observer, 'change');
  await second.resign();
  await observer.cancel();
  assert.equal(await election.leader(), undefined);
});

test('watches receive changes from now on or from a revision', async () => {
  const { header } = await client.put('a1').value(1);
  const watcher = await client.watch().prefix('a').withPreviousKV().startRevision(header.revision).create();
  const [[record]] = [await next(watcher, 'put')];
  assert.deepEqual([record.key.toString(), record.value.toString()], ['a1', '1']);
  const only = await client.watch().key('a1').only('delete').create();
  const deletion = next(only, 'delete');
  const change = next(watcher, 'put');
  await client.put('a1').value(2);
  const [put, previous] = await change;
  assert.deepEqual([put.value.toString(), previous.value.toString()], ['2', '1']);
  const deleted = next(watcher, 'delete');
  await client.delete().key('a1');
  assert.equal((await deleted)[1].value.toString(), '2');
  await deletion;
  assert(watcher.lastRevision() > Number(header.revision));
  await Promise.all([watcher.cancel(), only.cancel()]);
});

test('watches of ranges', async () => {
  const some = await client.watch().inRange({ start: 'b', end: 'd' }).create();
  const changed = next(some, 'put');
  await fill({ a: 1, d: 1, c: 1 });
  assert.equal((await changed)[0].key.toString(), 'c');
  await some.cancel();
});

test('users and roles', async () => {
  const role = await client.role('app').create();
  await assert.rejects(client.role('app').create(), errors.EtcdRoleExistsError);
  await role.grant([
    { permission: 'Readwrite', range: client.range({ prefix: 'app/' }) },
    { permission: 'Read', key: 'shared' },
  ]);
  const permissions = await role.permissions();
  assert.deepEqual(permissions.map((given) => [given.permission, given.range.start.toString()]), [
    ['Readwrite', 'app/'], ['Read', 'shared'],
  ]);
  await role.revoke({ permission: 'Read', key: 'shared' });
  assert.equal((await role.permissions()).length, 1);
  const user = await client.user('ada').create('secret');
  await assert.rejects(client.user('ada').create('secret'), errors.EtcdUserExistsError);
  await user.setPassword('new');
  await user.addRole(role);
  assert.deepEqual((await user.roles()).map(({ name }) => name), ['app']);
  await role.removeUser(user);
  await assert.rejects(user.removeRole('app'), errors.EtcdRoleNotGrantedError);
  await role.addUser('ada');
  assert((await client.getUsers()).some(({ name }) => name === 'ada'));
  assert((await client.getRoles()).some(({ name }) => name === 'app'));
  await authenticated();
  await user.delete();
  await assert.rejects(user.delete(), errors.EtcdUserNotFoundError);
  await role.delete();
  await assert.rejects(role.delete(), errors.EtcdRoleNotFoundError);
});

async function authenticated() {
  const root = await client.user('root').create('root');
  const administrator = await client.role('root').create().catch(() => client.role('root'));
  await root.addRole('root');
  await client.auth.authEnable();
  const login = (username, password) => connect({ auth: { username, password } });
  const [admin, ada, stranger] = [login('root', 'root'), login('ada', 'new'), login('ada', 'secret')];
  try {
    await ada.put('app/1').value(1);
    assert.equal(await ada.get('app/1').string(), '1');
    await assert.rejects(ada.put('other').value(1).exec(), errors.EtcdPermissionDeniedError);
    const watcher = await ada.watch().prefix('app/').create();
    const change = next(watcher, 'put');
    await admin.put('app/2').value(2);
    await change;
    await watcher.cancel();
    await assert.rejects(stranger.get('app/1').string(), errors.EtcdAuthenticationFailedError);
    await assert.rejects(client.get('app/1').string());
  } finally {
    await admin.auth.authDisable();
    for (const used of [admin, ada, stranger]) used.close();
  }
  await root.delete();
  await administrator.delete();
}

test('maintenance and members', async () => {
  const status = await client.maintenance.status();
  assert.match(status.version, /^3\./);
  const { members } = await client.cluster.memberList({});
  assert(members.length > 0 && members.every(({ peerURLs, clientURLs }) => peerURLs[0] && clientURLs[0]));
  assert.deepEqual((await client.maintenance.alarm({ action: 'Get' })).alarms, []);
  await client.maintenance.defragment();
  assert((await client.maintenance.hash()).hash > 0);
  const { header } = await client.put('a').value(1);
  await client.put('a').value(2);
  await client.kv.compact({ revision: header.revision, physical: true });
  const parts = await client.maintenance.snapshot();
  const bytes = await new Promise((resolve, reject) => {
    let size = 0;
    parts.on('data', ({ blob }) => (size += blob.length)).on('end', () => resolve(size)).on('error', reject);
  });
  assert(bytes > 1000);
});
