// A client for Ottla's HTTP API. Copy this file; it needs only Node.js 26.
//
//   const client = new Client(['http://localhost:8080', 'http://localhost:9080'])
//   const producer = client.producer('orders')
//   await producer.send({ key: 'ada', value: 'tea' })
//   await producer.flush()
//   await client.consume('billing', ['orders'], console.log)
//
// NODE_DEBUG=ottla logs the retries.

import { randomUUID } from 'node:crypto'
import http from 'node:http'
import https from 'node:https'
import { text } from 'node:stream/consumers'
import { StringDecoder } from 'node:string_decoder'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { TLSSocket } from 'node:tls'
import { debuglog } from 'node:util'

// A request with an Idempotency-Key must fit in the topic's max.message.bytes, 1 MiB by default.
const BATCH_BYTES = 512 * 1024
const BATCHES_MAX = 2
const WAIT_MS = 1000
const SERVER_TIMEOUT_MS = 10_000
const SILENCE_MS = 15_000
const LEAVE_MS = 5000
// Ottla remembers an Idempotency-Key for ten minutes, so a later retry could be stored twice.
const KEYED_RETRY_MS_MAX = 9 * 60_000
const REASON_BYTES = 256
const UNKNOWN_TOPIC = 40401
const FENCED = 40906
/** Retention removed unread records. A group loop throws this once, and continues when called again. */
export const RECORDS_MISSED = 41601
// The session expired, the group rebalanced, or a partition moved.
const REJOIN = [40403, 40905, 40907]

const debug = debuglog('ottla')

/**
 * @typedef {'not_appended' | 'partial' | 'unknown'} Outcome
 * @typedef {{ name: string, value: string | null, encoding?: string }} Header
 * @typedef {{ topic?: string, partition?: number, key?: unknown, value?: unknown,
 *   headers?: Record<string, string> | Header[], timestamp?: number | string,
 *   deliver_at?: number | string }} NewRecord
 *   A key or value is text, a Uint8Array or any JSON value. Only a transaction uses `topic`.
 * @typedef {{ topic: string, partition: number, offset: number, timestamp: number, key: any,
 *   value: any, headers?: Header[], delivery_count?: number }} Received
 *   A key or value is text, a Buffer if it is not UTF-8, or null.
 * @typedef {{ signal?: AbortSignal, instanceId?: string, sessionTimeoutMs?: number,
 *   autoOffsetReset?: 'earliest' | 'latest' | 'none', maxRecords?: number }} GroupOptions
 * @typedef {{ token?: string | (() => string | Promise<string>), login?: [string, string],
 *   tls?: import('node:tls').SecureContextOptions, retryMs?: number,
 *   warn?: (...details: unknown[]) => void }} ClientOptions
 */

/** A failed request. `outcome` covers all its attempts, and `code` is 0 if Ottla gave none. */
export class OttlaError extends Error {
  name = 'OttlaError'
  retryAfterMs = 0
  /** If records failed separately: each record's offset or error.
   * @type {{ partition: number, offset: number | null, error_code?: number, outcome?: Outcome }[]} */
  results = []

  /** @param {string} message @param {Outcome} outcome @param {boolean} retriable */
  constructor(message, outcome, retriable, code = 0) {
    super(message)
    this.outcome = outcome
    this.retriable = retriable
    this.code = code
  }
}

/** Thrown by a queue handler for a job that must not be delivered again. */
export class Reject extends Error {}

/** Uses one node of a cluster at a time, and moves to the next when a request fails. */
export class Client {
  /** @type {URL[]} */
  #nodes
  #options
  #current = 0

  /** @param {string[]} nodes @param {ClientOptions} options */
  constructor(nodes, { token, login, tls, retryMs = 120_000, warn = console.warn } = {}) {
    const schemes = tls ? ['https:'] : ['http:', 'https:']
    this.#nodes = Array.isArray(nodes) ? nodes.map(node => new URL(node)) : []
    if (!this.#nodes.length || this.#nodes.some(url => !schemes.includes(url.protocol) || url.href !== `${url.origin}/`)) {
      throw new TypeError(`nodes must be an array of URLs of the form ${schemes[0]}//host:port`)
    }
    this.#options = { token, login, tls, retryMs, warn }
  }

  /** @param {string} topic */
  producer(topic, { batchBytes = BATCH_BYTES } = {}) {
    const path = `/v1/topics/${encodeURIComponent(topic)}/records`
    return new Producer(body => this.#write(path, body), batchBytes, this.#options.warn)
  }

  /** Appends all the records or none. `fields` can add a `group` and its `offsets`.
   * @param {NewRecord[]} records @param {object} [fields] */
  async transact(records, fields) {
    await this.#write('/v1/transactions', { records: records.map(encode), ...fields })
  }

  /** Calls `handle` at least once for each record. An exception from it ends the loop.
   * @param {string} group @param {string[]} topics
   * @param {(record: Received) => unknown} handle @param {GroupOptions} options */
  async consume(group, topics, handle, options = {}) {
    await this.#runMember(group, topics, options, async (records, commit) => {
      for (const record of records) await handle(record)
      await this.request('PUT', `/v1/groups/${encodeURIComponent(group)}/offsets`, commit)
    })
  }

  /** Stores the output of each record exactly once, although `convert` may see it again.
   * @param {string} group @param {string[]} topics
   * @param {(record: Received) => NewRecord[] | Promise<NewRecord[]>} convert
   * @param {GroupOptions} options */
  async transform(group, topics, convert, options = {}) {
    await this.#runMember(group, topics, options, async (records, commit) => {
      const output = []
      for (const record of records) output.push(await convert(record))
      await this.transact(output.flat(), { group, ...commit })
    })
  }

  /** Calls `handle` for one job at a time. If it throws, the queue delivers the job again.
   * @param {string} queue @param {(job: Received) => unknown} handle
   * @param {{ signal?: AbortSignal, lockMs?: number }} options */
  async work(queue, handle, { signal, lockMs = 30_000 } = {}) {
    const path = `/v1/queues/${encodeURIComponent(queue)}`
    while (!signal?.aborted) {
      const [job] = (await this.request('POST', `${path}/receive`, { wait_ms: WAIT_MS, lock_ms: lockMs })).records
      if (!job) continue
      const name = `job ${job.topic}/${job.partition}/${job.offset}`
      const receipts = [job.receipt]
      let action = 'ack'
      let reason
      try {
        await this.#renewing(`${path}/extend`, { receipts, lock_ms: lockMs }, lockMs, () => handle(decode(job)))
      } catch (error) {
        action = error instanceof Reject ? 'reject' : 'release'
        if (error instanceof Reject) reason = new StringDecoder().write(Buffer.from(error.message).subarray(0, REASON_BYTES))
        else this.#options.warn(`${name} failed`, error)
      }
      const { results } = await this.request('POST', `${path}/${action}`, { receipts, reason })
      if (results[0] !== 'ok') this.#options.warn(`${name} lost its lock before the ${action}`)
    }
  }

  /** Returns the JSON response. The request must be safe to repeat, or have a unique `key`.
   * @param {string} method @param {string} path @param {object | string} [body]
   * @param {{ key?: string, retryMs?: number }} options @returns {Promise<any>} */
  async request(method, path, body, { key, retryMs = this.#options.retryMs } = {}) {
    const data = body && typeof body === 'object' ? JSON.stringify(body) : (body ?? '')
    const deadline = performance.now() + (key ? Math.min(retryMs, KEYED_RETRY_MS_MAX) : retryMs)
    let mayHaveAppended = false
    for (let backoff = 50; ; backoff = Math.min(2 * backoff, 1000)) {
      const node = this.#current
      try {
        return await this.#attempt(this.#nodes[node], method, path, data, key)
      } catch (error) {
        if (!(error instanceof OttlaError)) throw error
        // An earlier attempt may have succeeded although this one was refused.
        if (mayHaveAppended) error.outcome = 'unknown'
        mayHaveAppended = error.outcome !== 'not_appended'
        if (error.retriable) this.#current = (node + 1) % this.#nodes.length
        const pause = Math.max(error.retryAfterMs, (backoff * (1 + Math.random())) / 2)
        if (!error.retriable || performance.now() + pause > deadline) throw error
        debug('retrying %s %s: %s', method, path, error.message)
        await sleep(pause)
      }
    }
  }

  /** @param {string} path @param {object | string} body */
  async #write(path, body) {
    await this.request('POST', `${path}?timeout_ms=${SERVER_TIMEOUT_MS}`, body, { key: randomUUID() })
  }

  /** @param {string} group @param {string[]} topics @param {GroupOptions} options
   * @param {(records: Received[], commit: object) => Promise<void>} process */
  async #runMember(group, topics, options, process) {
    const { signal, instanceId, sessionTimeoutMs, autoOffsetReset, maxRecords = 100 } = options
    const join = {
      topics,
      // With an instance id, a repeated join replaces the member of the earlier one.
      instance_id: instanceId ?? randomUUID(),
      session_timeout_ms: sessionTimeoutMs,
      auto_offset_reset: autoOffsetReset,
      auto_commit: false,
    }
    // Only a delayed join of this loop can fence an id that no other process knows.
    const rejoin = instanceId ? REJOIN : [...REJOIN, FENCED]
    const members = `/v1/groups/${encodeURIComponent(group)}/members`
    let member
    let lastCode = 0
    try {
      while (!signal?.aborted) {
        const joined = await this.request('POST', members, join)
        if (joined.unknown_topics) this.#options.warn(`waiting for topics that do not exist: ${joined.unknown_topics}`)
        member = `${members}/${encodeURIComponent(joined.member_id)}`
        let poll = `${joined.next}&wait_ms=${WAIT_MS}&max_records=${maxRecords}`
        try {
          while (!signal?.aborted) {
            // A retry has the same URL, which makes the server repeat a lost response.
            const page = await this.request('GET', poll)
            poll = page.next
            if (page.records.length === 0) continue
            const action = () => process(page.records.map(decode), commitOf(joined.member_id, page))
            await this.#renewing(`${member}/heartbeat`, {}, joined.session_timeout_ms, action)
            lastCode = 0
          }
        } catch (error) {
          if (!(error instanceof OttlaError)) throw error
          // A recreated input topic fails one commit. A missing output topic fails all.
          const mayBeRecreated = error.code === UNKNOWN_TOPIC && lastCode !== UNKNOWN_TOPIC
          if (!rejoin.includes(error.code) && !mayBeRecreated) throw error
          lastCode = error.code
          this.#options.warn(`rejoining ${group} at its committed offsets: ${error.message}`)
        }
      }
    } finally {
      // The member also leaves when its session expires.
      if (member) await this.request('DELETE', member, undefined, { retryMs: LEAVE_MS }).catch(() => {})
    }
  }

  /** Keeps a session or a lock alive. If that fails, the commit or the ack reports it.
   * @param {string} path @param {object} body @param {number} lifetimeMs
   * @param {() => unknown} action */
  async #renewing(path, body, lifetimeMs, action) {
    const timer = setInterval(() => this.request('POST', path, body, { retryMs: lifetimeMs }).catch(() => {}), lifetimeMs / 3)
    try {
      await action()
    } finally {
      clearInterval(timer)
    }
  }

  /** @param {URL} node @param {string} method @param {string} path @param {string} data
   * @param {string} [key] */
  async #attempt(node, method, path, data, key) {
    const { token, login, tls } = this.#options
    /** @type {http.OutgoingHttpHeaders} */
    const headers = { Accept: 'application/json', 'Content-Type': 'application/json', 'Content-Length': Buffer.byteLength(data) }
    if (key) headers['Idempotency-Key'] = key
    if (token) headers.Authorization = `Bearer ${typeof token === 'function' ? await token() : token}`
    const options = { ...tls, method, path, headers, auth: login?.join(':'), timeout: SILENCE_MS }
    const request = (node.protocol === 'https:' ? https : http).request(node, options)
    request.on('timeout', () => request.destroy(new Error('timed out')))
    /** @type {http.IncomingMessage} */
    let response
    let body
    try {
      response = await new Promise((resolve, reject) => request.on('response', resolve).on('error', reject).end(data))
      body = parse(await text(response))
    } catch (error) {
      const { message, code } = /** @type {NodeJS.ErrnoException} */ (error)
      const isUntrusted = request.socket instanceof TLSSocket && Boolean(request.socket.authorizationError)
      const isUnsent = code === 'ECONNREFUSED' || code === 'ENOTFOUND' || isUntrusted
      throw new OttlaError(`${node.host}: ${message || code}`, isUnsent ? 'not_appended' : 'unknown', !isUntrusted)
    }
    const error = failure(response.statusCode ?? 0, body)
    if (!error) return body
    error.retryAfterMs = 1000 * Number(response.headers['retry-after']) || 0
    throw error
  }
}

/**
 * Writes records in order: one batch is in flight while the next one fills.
 *
 * A batch that fails for good stops the producer. The first `acknowledged` records are then
 * stored, the others up to `attempted` have the error's outcome, and the rest were not sent.
 */
export class Producer {
  acknowledged = 0
  attempted = 0
  /** @type {{ records: string[], bytes: number, isSent: boolean, done: Promise<void> }[]} */
  #batches = []
  /** @type {unknown} */
  #error
  #write
  #batchBytes
  #warn

  /** @param {(body: string) => Promise<void>} write @param {number} batchBytes
   * @param {(message: string) => void} warn */
  constructor(write, batchBytes, warn) {
    this.#write = write
    this.#batchBytes = batchBytes
    this.#warn = warn
  }

  /** Adds a record to the next batch, and waits only if that is full. Await it to bound memory.
   * @param {NewRecord} record */
  async send(record) {
    if (this.#error) throw this.#error
    const data = JSON.stringify(encode(record))
    const bytes = Buffer.byteLength(data)
    let batch = this.#batches.at(-1)
    if (!batch || batch.isSent || batch.bytes + bytes > this.#batchBytes) {
      const done = (batch?.done ?? nextTurn()).then(() => this.#sendBatch())
      done.catch(() => {}) // The next send or flush throws it.
      batch = { records: [], bytes: 0, isSent: false, done }
      this.#batches.push(batch)
    }
    batch.records.push(data)
    batch.bytes += bytes
    await this.#batches.at(-1 - BATCHES_MAX)?.done
  }

  /** Waits until the records of all earlier calls to `send` are stored. */
  async flush() {
    await this.#batches.at(-1)?.done
  }

  async #sendBatch() {
    const [batch] = this.#batches
    batch.isSent = true
    this.attempted += batch.records.length
    try {
      await this.#write(`{"records":[${batch.records.join(',')}]}`)
    } catch (error) {
      this.#error = error
      this.#warn(`the producer has stopped: ${error}`)
      throw error
    }
    this.acknowledged = this.attempted
    this.#batches.shift()
  }
}

/** Returns the error in a response, which some responses with a 2xx status have too.
 * @param {number} status @param {any} body */
function failure(status, body) {
  if (body?.results?.includes('unknown')) return new OttlaError('the queue did not confirm the change', 'unknown', true)
  if (status === 204 || (status < 300 && body !== null)) return null
  const outcome = body?.outcome ?? (status >= 400 && status < 500 ? 'not_appended' : 'unknown')
  // A response without Ottla's fields comes from a proxy, or was cut short.
  const retriable = body?.retriable ?? (status < 300 || status === 408 || status === 429 || status >= 500)
  const error = new OttlaError(body?.message ?? `unexpected response with status ${status}`, outcome, retriable, body?.error_code)
  error.results = body?.offsets ?? []
  if (error.results.some(entry => !entry.outcome) && !error.results.some(entry => entry.outcome === 'unknown')) error.outcome = 'partial'
  return error
}

/** Returns the fields that commit a poll, unless its partitions or topics have been replaced.
 * @param {string} memberId @param {{ generation: number, partitions: any[] }} page */
function commitOf(memberId, { generation, partitions }) {
  const offsets = partitions.map(({ topic, topic_id, partition, next_offset: offset }) => ({ topic, topic_id, partition, offset }))
  return { member_id: memberId, generation, offsets }
}

/** @param {string} json */
function parse(json) {
  try {
    return JSON.parse(json)
  } catch {
    return null
  }
}

/** @param {NewRecord} record */
function encode(record) {
  if (typeof record !== 'object' || !record) throw new TypeError('a record must be an object such as { key, value }')
  /** @type {Record<string, unknown>} */
  const fields = { ...record }
  for (const name of ['key', 'value']) {
    const data = fields[name]
    if (!(data instanceof Uint8Array)) continue
    fields[name] = Buffer.from(data).toString('base64')
    fields[`${name}_encoding`] = 'base64'
  }
  return fields
}

/** @param {any} fields @returns {Received} */
function decode({ key_encoding, value_encoding, ...record }) {
  if (key_encoding === 'base64') record.key = Buffer.from(record.key, 'base64')
  if (value_encoding === 'base64') record.value = Buffer.from(record.value, 'base64')
  return record
}
