// The native requests of docs/develop/http.md, http-consumers.md and queues.md. They compile with the generated types, without casts.

import assert from 'node:assert/strict'
import createClient from 'openapi-fetch'
import { baseUrl, checkedFetch } from './contract.mjs'

/** @type {import('openapi-fetch').Client<import('./ottla.js').paths>} */
const { GET, HEAD, POST, PUT, PATCH, DELETE } = createClient({ baseUrl, fetch: checkedFetch })

/** Waits for a request that must succeed. @param {Promise<{ error?: unknown, response: Response }>} request */
async function done(request) {
  const { error, response } = await request
  assert.ok(response.ok, `${response.url}: ${JSON.stringify(error)}`)
}

/** Returns the body of a request that must succeed.
 * @template T @param {Promise<{ data?: T, error?: unknown, response: Response }>} request */
async function bodyOf(request) {
  await done(request)
  return (await request).data ?? assert.fail('the response has no body')
}

export async function produceAndRead() {
  const params = { path: { topic: 'clicks' } }
  assert.equal((await bodyOf(PUT('/v1/topics/{topic}', { params, body: { partitions: 3 } }))).partitions, 3)
  const topic = '/v1/topics/{topic}/records'
  const written = await bodyOf(POST(topic, {
    params: { ...params, query: { acks: 'quorum', compression: 'zstd' } },
    body: { records: [
      { key: 'ada', value: { page: '/tea' }, headers: { source: 'web' } },
      { key: 'bob', value: 'hello', headers: [{ name: 'id', value: '/w==', encoding: 'base64' }] },
    ] },
  }))
  assert.equal(written.offsets[0].partition, 2)
  const invalid = await POST(topic, {
    params, body: { records: [{ partition: 1, value: 'a' }, { partition: 0, value: 'b', timestamp: '2999-01-01' }] },
  })
  assert.equal(invalid.error?.outcome, 'not_appended')
  for (const duplicate of [undefined, true]) {
    const { offsets } = await bodyOf(POST(topic, {
      params: { ...params, header: { 'Idempotency-Key': 'click-42' } }, body: { records: [{ key: 'ada', value: 'once' }] },
    }))
    assert.equal(offsets[0].duplicate, duplicate)
  }

  const partition = '/v1/topics/{topic}/partitions/{partition}/records'
  const path = { topic: 'clicks', partition: 2 }
  const page = await bodyOf(GET(partition, { params: { path, query: { offset: 0, max_records: 1, decode: 'json' } } }))
  assert.deepEqual(page.records[0].value, { page: '/tea' })
  const next = await GET(partition, { params: { path, query: { offset: page.next_offset, wait_ms: 1000 } } })
  if (next.error) assert.fail(next.error.message)
  assert.equal(next.data.records[0].value, 'once')
  const { producer_id, epoch } = await bodyOf(POST('/v1/producers'))
  const header = { 'Producer-Id': String(producer_id), 'Producer-Epoch': epoch, 'Producer-Seq': 0 }
  await done(POST(partition, { params: { path, header }, body: { records: page.records } }))
  const refused = await POST(partition, { params: { path, header: { 'If-Match': '"41"' } }, body: { records: [{ value: 1 }] } })
  assert.equal(refused.error?.outcome, 'not_appended')
  assert.equal((await bodyOf(GET(topic, { params: { ...params, query: { offsets: '0:0,1:0' } } }))).partitions.length, 2)
  await done(HEAD('/v1/topics/{topic}/partitions/{partition}', { params: { path } }))
  assert.equal((await bodyOf(GET('/v1/topics/{topic}/counts', { params }))).partitions.length, 3)
  assert.deepEqual((await bodyOf(GET('/v1/held-back', { params: { query: { topics: 'clicks' } } }))).partitions, [])
  assert.equal((await GET('/v1/topics/{topic}', { params: { path: { topic: 'ordres' } } })).error?.error_code, 40401)

  const { ticket } = await bodyOf(POST('/v1/tickets', { body: { url: '/v1/topics/clicks/records?offset=earliest' } }))
  const events = await bodyOf(GET(topic, {
    params: { ...params, query: { offset: 'earliest', ticket } }, headers: { accept: 'text/event-stream' }, parseAs: 'stream',
  }))
  await events.cancel()

  await done(PUT('/v1/topics/{topic}', { params: { path: { topic: 'visits' } } }))
  const receipt = await bodyOf(POST('/v1/transactions', {
    params: { header: { 'Idempotency-Key': 'visit-7' } },
    body: { records: [{ topic: 'visits', value: 1 }], group: 'counter', offsets: [{ topic: 'clicks', partition: 2, offset: 1 }] },
  }))
  assert.equal(receipt.batches?.[0].records, 1)
}

export async function consume() {
  const group = { path: { group: 'billing' } }
  const { member_id } = await bodyOf(POST('/v1/groups/{group}/members', {
    params: group, body: { topics: ['clicks'], instance_id: 'w1', auto_commit: false },
  }))
  const params = { path: { ...group.path, member: member_id } }
  const records = '/v1/groups/{group}/members/{member}/records'
  const poll = await bodyOf(GET(records, { params: { ...params, query: { wait_ms: 30000 } } }))
  assert.equal(poll.records[0].topic, 'clicks')
  assert.ok(poll.next.endsWith(`delivery=${poll.delivery}`))
  const offsets = poll.partitions.map(({ topic, topic_id, partition, next_offset }) => ({ topic, topic_id, partition, offset: next_offset }))
  await done(POST('/v1/groups/{group}/members/{member}/offsets', { params: { ...params, query: { delivery: poll.delivery } } }))
  await done(POST('/v1/groups/{group}/members/{member}/offsets', { params, body: { offsets } }))
  await done(POST('/v1/transactions', { body: { group: 'billing', member_id, generation: poll.generation, offsets } }))
  await done(GET(records, { params: { ...params, query: { delivery: poll.delivery, wait_ms: 0 } } }))
  assert.equal((await bodyOf(POST('/v1/groups/{group}/members/{member}/heartbeat', { params }))).assigned.length, 3)
  await done(PATCH('/v1/groups/{group}/members/{member}', { params, body: { topics: ['clicks', 'visits'] } }))
  await done(DELETE('/v1/groups/{group}/members/{member}', { params }))
  await done(PUT('/v1/groups/{group}/offsets', { params: group, body: { offsets } }))
  await done(POST('/v1/groups/{group}/reset', { params: group, body: { to: 'earliest', topics: ['clicks'] } }))
  assert.ok((await bodyOf(GET('/v1/groups/{group}/lag', { params: group }))).lag > 0)
  const events = await bodyOf(GET('/v1/groups/{group}/records', {
    params: { ...group, query: { topics: 'clicks' } }, parseAs: 'stream',
  }))
  await events.cancel()
}

export async function work() {
  const params = { path: { queue: 'mailer' } }
  const emails = { path: { topic: 'emails' } }
  for (const topic of ['emails', 'emails-dead']) await done(PUT('/v1/topics/{topic}', { params: { path: { topic } } }))
  await done(PUT('/v1/queues/{queue}', { params, body: { topics: ['emails'], dead_letter_topic: 'emails-dead' } }))
  await done(PATCH('/v1/queues/{queue}', { params, body: { deliveries_max: 10, lock_ms: 600_000 } }))
  const later = Date.now() + 3_600_000
  await done(POST('/v1/topics/{topic}/records', {
    params: emails,
    body: { records: [
      { value: 'welcome ada' },
      { value: 'welcome bob' },
      { value: 'remind ada', deliver_at: later },
      { key: 'bob', value: 'remind bob', deliver_at: new Date(later).toISOString() },
      { value: 'remind cy', deliver_at: later },
    ] },
  }))
  const receive = async () => {
    const { records } = await bodyOf(POST('/v1/queues/{queue}/receive', { params, body: { wait_ms: 20000 } }))
    return records.map((record) => record.receipt)
  }
  const receipts = await receive()
  await done(POST('/v1/queues/{queue}/extend', { params, body: { receipts, lock_ms: 600_000 } }))
  assert.deepEqual((await bodyOf(POST('/v1/queues/{queue}/ack', { params, body: { receipts } }))).results, ['ok'])
  await done(POST('/v1/queues/{queue}/release', { params, body: { receipts: await receive(), count_delivery: false } }))
  await done(POST('/v1/queues/{queue}/reject', { params, body: { receipts: await receive(), reason: 'no address' } }))

  assert.equal((await bodyOf(GET('/v1/queues/{queue}/scheduled', { params }))).jobs.length, 3)
  const job = { topic: 'emails', partition: 0, offset: 2 }
  const { results } = await bodyOf(POST('/v1/queues/{queue}/scheduled/cancel', { params, body: { jobs: [job] } }))
  assert.equal(results[0].status, 'cancelled')
  await done(POST('/v1/queues/{queue}/scheduled/run', { params, body: { key: 'bob' } }))
  await done(POST('/v1/topics/{topic}/scheduled/at-risk', { params: emails, body: { before: [{ partition: 0, offset: 100 }] } }))

  assert.equal((await bodyOf(GET('/v1/queues'))).queues[0].name, 'mailer')
  assert.equal((await bodyOf(GET('/v1/queues/{queue}', { params }))).config.deliveries_max, 10)
  await done(GET('/v1/queues/{queue}/dead', { params: { ...params, query: { max: 100 } } }))
  await done(POST('/v1/queues/{queue}/redrive', { params }))
  await done(POST('/v1/queues/{queue}/redrive', { params, body: { topic: 'emails', partition: 0, offset: 0 } }))
  await done(POST('/v1/queues/{queue}/reset', { params, body: { to: 'earliest' } }))
  await done(POST('/v1/queues/{queue}/reset', { params, body: { timestamp: 0 } }))
  await done(POST('/v1/queues/{queue}/reset', { params: { ...params, query: { accept_loss: true } }, body: { offsets: [job] } }))
  const body = { add_topics: ['visits'], remove_topics: ['emails'] }
  const { impact } = await bodyOf(PATCH('/v1/queues/{queue}', { params: { ...params, query: { dry_run: true } }, body }))
  assert.ok(impact?.needs_acceptance)
  const changed = await bodyOf(PATCH('/v1/queues/{queue}', { params: { ...params, query: { confirm: impact.confirm } }, body }))
  assert.ok(changed.scheduled_lost?.jobs)
  await done(DELETE('/v1/queues/{queue}', { params: { ...params, query: { accept_loss: true } } }))
}
