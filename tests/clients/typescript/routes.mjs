// Runs the manual's requests, then every other operation whose response has a named schema, and every GET.

import assert from 'node:assert/strict'
import { api, baseUrl, checkedFetch, covered, mismatches, violations } from './contract.mjs'
import { consume, produceAndRead, work } from './manual.mjs'

/** These succeed only with a Kafka client, a copy, or a secured or damaged cluster. */
const UNREACHED = [
  'POST /v1/acls',
  'POST /v1/users/{user}/tokens',
  'POST /v1/cluster/repair',
  'POST /v1/topics/{topic}/partitions/{partition}/copy',
  'POST /v1/topics/{topic}/partitions/{partition}/discard',
  'POST /v1/transactions/{id}/abort',
  // `fetch` cannot send a GET with a body.
  'GET /consumers/{group}/instances/{instance}/offsets',
]

/** Sends a request such as `PUT /v1/topics/t`, and returns its JSON. @param {string} line @param {unknown} [body] */
async function send(line, body, type = 'application/json') {
  const [method, path] = line.split(' ')
  const content = body ? { body: JSON.stringify(body), headers: { 'content-type': type } } : {}
  const response = await checkedFetch(new Request(baseUrl + path, { method, ...content }))
  const text = await response.text()
  if (!response.ok && method !== 'GET') violations.push(`${line}: ${text}`)
  return /[/+]json/.test(response.headers.get('content-type') ?? '') ? JSON.parse(text) : null
}

await produceAndRead()
await consume()
await work()

const { cluster_id } = await send('GET /v1/cluster')
const V2 = 'application/vnd.kafka.v2+json'
const schema = { schema: '"string"' }
await send('PUT /v1/topics/t', { config: { 'remote.storage.enable': 'true' } })
await send('PUT /v1/queues/t-jobs', { topics: ['t'] })
const { guid } = await send('POST /subjects/t/versions', schema)
await send('POST /v1/topics/t/records', { records: [
  { key: '/w==', key_encoding: 'base64', value: '{ "a": 1 }', headers: { empty: null } },
  { value_schema: { subject: 't', decoded: 'text' } },
  { key: 'job', deliver_at: Date.now() + 3_600_000 },
] })
const { records } = await send('POST /v1/queues/t-jobs/receive', { wait_ms: 20000 })
await send('POST /v1/queues/t-jobs/reject', { receipts: [records[0].receipt], reason: 'no' })
await send('POST /v1/groups/t/members', { member_id: 't', topics: ['t', 'missing'], session_timeout_ms: 600_000 })
await send('POST /consumers/v2', { name: 't', 'auto.offset.reset': 'earliest' }, V2)
await send('POST /consumers/v2/instances/t/subscription', { topics: ['t'] }, V2)
await send('POST /consumers/v2/instances/t/offsets')
for (const path of ['/topics/t', '/topics/t/partitions/0']) {
  await send(`POST ${path}`, { records: [{ value: 1 }] }, 'application/vnd.kafka.json.v2+json')
}
for (const path of ['/subjects/t', '/compatibility/subjects/t/versions', '/compatibility/subjects/t/versions/1']) {
  await send(`POST ${path}`, schema)
}
for (const scope of ['', '/t']) {
  await send(`PUT /config${scope}`, { compatibility: 'FULL' })
  await send(`PUT /mode${scope}`, { mode: 'READWRITE' })
}
await send('POST /')
await send('PUT /v1/quotas', { user: 't', fetch_bytes_per_second: 1_000_000 })
await send('PATCH /v1/quotas', { user: 't', request_percentage: 0.7 })
await send('PATCH /v1/topics/t', { partitions: 2 })
const retention = { 'retention.ms': '86400000' }
const { impact } = await send('PATCH /v1/topics/t/config?dry_run=true', retention)
await send(`PATCH /v1/topics/t/config?confirm=${impact.confirm}`, retention)
await send(`POST /v3/clusters/${cluster_id}/topics/t/configs:alter`, { data: [{ name: 'retention.ms', operation: 'DELETE' }] })
await send('PATCH /v1/cluster/config', {})
await send('PATCH /v1/brokers/1', { state: 'active' })
await send('POST /v1/cluster/balance')
await send('POST /v1/cluster/finalize')
await send('POST /v1/cluster/comparison', { log: 't-0' })
await send('GET /v1/cluster/diagnosis?log=t-0')
await send('POST /v1/cluster/recovery', {})
await send('POST /v1/cluster/tier-takeover', { cluster_id })
await send('POST /v1/moves', { topic: 't', replication_factor: 1, dry_run: true })
await send('DELETE /v1/moves')
await send('PUT /v1/offsets', { offsets: (await send('GET /v1/offsets')).offsets, mode: 'validate' })
const session = crypto.randomUUID()
await send('PUT /v1/topics/copy/origin', {
  kind: 'mirror', session, session_timeout_ms: 60000, source_cluster_id: crypto.randomUUID(),
  source_topic_id: crypto.randomUUID(), target: { create: { config: {}, partitions: 1, replication_factor: 1 } },
})
await send(`PUT /v1/copy-sessions/${session}/round`, { state: 'whole', moment_ms: Date.now(), diverged_groups: ['t'] })
assert.equal((await send('POST /v1/mirrors/rounds', { topics: ['copy'] })).rounds.length, 1)
const held = { topic_id: (await send('GET /v1/topics/t')).id, offsets: [0] }
await send('PUT /v1/mirrors/holds', { side: 'source', cluster_id: session, topics: [held] })

/** The path parameters that are not `t`. @type {Record<string, string | number>} */
const names = { broker: 1, cluster: cluster_id, guid, id: 1, name: 'retention.ms', partition: 0, queue: 't-jobs', version: 1 }
for (const [route, item] of Object.entries(api.paths)) {
  const path = route.replace('/consumers/{group}', '/consumers/v2').replace(/{(\w+)}/g, (_, name) => String(names[name] ?? 't'))
  if (item.get && !item.get.requestBody) await send(`GET ${path}`)
}
await send('PUT /v1/topics/t/keys/k', { a: 1 }, 'application/octet-stream')
await send('POST /v1/topics/t/keys/k/records', { records: [{ value: 2 }] })
for (const path of ['k', 'k?decode=json', 'k/records?max_records=1']) await send(`GET /v1/topics/t/keys/${path}`)
await send('DELETE /v1/topics/t/keys/k')
await send('GET /v1/topics/t/partitions/0/consumers?offset=0')
await send('GET /v1/acls/check?user=t&operation=read&resource=topic&name=t')
await send('GET /v1/permissions?topic=t&group=t&transactional_id=t')
await send('GET /topics/t/partitions/0/records?offset=0&timeout=0&max_bytes=9999')
for (const query of ['offset=0&decode=json', 'offset=0&decode=schema', 'offsets=0:99,1:0']) await send(`GET /v1/topics/t/records?${query}`)
await send('GET /v1/topics/t/partitions/0/records?offset=99')
for (const { transactional_id } of (await send('GET /v1/transactions')).transactions) {
  await send(`GET /v1/transactions/${encodeURIComponent(transactional_id)}`)
}
await send('POST /v1/queues/t-jobs/discard?accept_loss=true')
for (const path of ['topics/t', 'queues/t-jobs', 'groups/billing', 'groups/billing/offsets']) await send(`DELETE /v1/${path}?dry_run=true`)
await send('POST /v1/topics/t/partitions/0/trim?accept_loss=true', { offset: 3 })
for (const path of ['/config/t', '/config', '/mode/t', '/mode']) await send(`DELETE ${path}`)

// The check itself must notice a field that is nested in a schema with several parts.
const queue = await send('GET /v1/queues/t-jobs')
queue.counts.extra = 1
assert.match(mismatches(api.components.schemas.QueueDescription, queue).join(), /extra/)

for (const [route, item] of Object.entries(api.paths)) {
  for (const [method, { responses }] of Object.entries(item)) {
    const name = `${method.toUpperCase()} ${route}`
    const hasSchema = JSON.stringify([responses[200], responses[201]]).includes('$ref')
    if (hasSchema && !covered.has(name) && !UNREACHED.includes(name)) violations.push(`${name}: no request in routes.mjs succeeded`)
  }
}
assert.ok(violations.length === 0, violations.join('\n'))
console.log(`the responses of ${covered.size} operations match /openapi.json`)
