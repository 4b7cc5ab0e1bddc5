// Applications on top of examples/node/ottla.mjs, with the arguments and events of app.py.

import { existsSync, readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { Client, OttlaError, Reject } from '../../../examples/node/ottla.mjs'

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

const roles = {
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
