// Applications on top of examples/node/ottla.mjs, with the arguments and events of app.py.

import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { Client, OttlaError, Reject, VersionMismatch } from '../../../examples/node/ottla.mjs'

const settings = JSON.parse(process.argv[2])
const { name, token, login } = settings
const stop = new AbortController()
process.on('SIGTERM', () => stop.abort())
const file = option => settings[option] && readFileSync(settings[option])
const tls = settings.ca && { ca: file('ca'), cert: file('cert'), key: file('key') }
const client = new Client(settings.nodes, { token, login, tls, retryMs: 1000 * settings.retry_seconds })
const group = { signal: stop.signal, instanceId: settings.instance_id, sessionTimeoutMs: settings.session_timeout_ms }
const producer = client.producer(name)
const report = event => console.log(JSON.stringify(event))

async function handle({ key, value, delivery_count = 1 }) {
  report({ seen: typeof value === 'string' ? value : null })
  while (value === 'wait' && !existsSync(settings.gate)) await sleep(50)
  if (value === 'reject') throw new Reject('語'.repeat(200))
  if (value === 'fail' && delivery_count === 1) throw new Error('the handler failed')
  return [{ topic: `${name}-out`, key, value }]
}

/** Returns the current version that a refused write reports. */
async function mismatch(write) {
  const error = await write.then(() => new Error('the condition held'), error => error)
  if (!(error instanceof VersionMismatch)) throw error
  return error.version
}

const roles = {
  async keys() {
    const [key, out] = ['../a b%', `${name}-out`]
    const first = await client.put(name, key, 'one', { ifMatch: null })
    assert.equal(await mismatch(client.put(name, key, 'refused', { ifMatch: undefined })), first)
    const second = await client.append(name, key, [{ value: 'two' }, { value: { n: 3 } }], { ifMatch: first })
    assert.equal(await mismatch(client.delete(name, key, { ifMatch: first })), second)
    assert.partialDeepStrictEqual(await client.get(name, key), { key, value: '{"n":3}', version: second })

    const copy = { topic: out, key, value: 'copy', if_match: null }
    await mismatch(client.transact([copy, { topic: name, key, value: 'refused', if_match: first }]))
    await client.transact([copy, { topic: name, key, value: '語\u2028', if_match: second }])
    await mismatch(client.transact([copy]))
    const deleted = await client.delete(name, key, { ifMatch: '*' })
    assert.equal(await client.get(name, key), null)
    for (const [last, values] of [[undefined, ['one', 'two', '{"n":3}', '語\u2028', null]], [2, ['語\u2028', null]]]) {
      const { records, version, complete } = await client.history(name, key, { last })
      assert.deepEqual([records.map(it => it.value), version, complete], [values, deleted, true])
    }
    assert.deepEqual(await client.history(name, 'missing'), { records: [], version: null, complete: true })

    for (const other of [Buffer.of(0xff, 0xfe), '']) {
      await client.put(name, other, Buffer.of(0xfe))
      assert.deepEqual((await client.get(name, other)).value, Buffer.of(0xfe))
    }
    const values = Array.from({ length: 1001 }, (_, n) => String(n))
    await client.append(name, 'long', values.map(value => ({ value })))
    assert.deepEqual((await client.history(name, 'long')).records.map(it => it.value), values)

    assert.equal(await client.appendToPartition(settings.empty, 0, [{ value: 'a' }, { value: 'b' }], { ifMatch: -1 }), 1)
    assert.equal(await mismatch(client.appendToPartition(settings.empty, 0, [{ value: 'refused' }], { ifMatch: 0 })), '1')
  },
  async follow() {
    for await (const { value } of client.follow(name, settings.followed, { prefix: settings.prefix, signal: stop.signal })) {
      if (value === 'last') break
      report({ seen: value })
    }
  },
  async produce() {
    let count = 0
    for await (const line of createInterface(process.stdin)) {
      await producer.send(JSON.parse(line))
      report({ buffered: ++count - producer.acknowledged })
    }
    await producer.flush()
  },
  async transact() {
    const records = []
    for await (const line of createInterface(process.stdin)) records.push(JSON.parse(line))
    await client.transact(records)
  },
  consume: () => client.consume(`${name}-consume`, [name], handle, group),
  transform: () => client.transform(`${name}-transform`, [name], handle, group),
  count: () => client.transform(`${name}-transform`, [name], async () => {
    const current = await client.get(`${name}-out`, 'count')
    return [{ topic: `${name}-out`, key: 'count', value: String(Number(current?.value ?? 0) + 1), if_match: current?.version }]
  }, group),
  work: () => client.work(name, handle, { signal: stop.signal, lockMs: settings.lock_ms }),
}

try {
  await roles[settings.role]()
} catch (error) {
  if (error instanceof OttlaError) {
    const stored = error.results.map(entry => entry.offset !== null)
    report({ error: [error.code, error.outcome], stored, counts: [producer.acknowledged, producer.attempted] })
  }
  throw error
}
