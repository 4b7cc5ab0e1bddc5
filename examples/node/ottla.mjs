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
const HISTORY_PAGE_RECORDS = 1000
const UNKNOWN_TOPIC = 40401
const UNKNOWN_KEY = 40411
const FENCED = 40906
// The condition on a partition, or on a key, does not hold.
const MISMATCH = [41201, 41202]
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
 *   deliver_at?: number | string, if_match?: string | null }} NewRecord
 *   A key or value is text, a Uint8Array or any JSON value. Only a transaction uses `topic` and
 *   `if_match`, which is the `ifMatch` of WriteOptions.
 * @typedef {{ topic: string, partition: number, offset: number, timestamp: number, key: any,
 *   value: any, headers?: Header[], delivery_count?: number }} Received
 *   A key or value is text, a Buffer if it is not UTF-8, or null.
 * @typedef {string | Uint8Array} Key
 * @typedef {{ ifMatch?: string | null, partition?: number }} WriteOptions
 *   `ifMatch` is a version, '*' if the key must have a value, or null if it must have none. An
 *   explicit undefined counts as null, so that `ifMatch: record?.version` is always a condition.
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

/** A write's condition does not hold. */
export class VersionMismatch extends OttlaError {
  name = 'VersionMismatch'
  /** The current version, if Ottla gave it. @type {string | null} */
  version = null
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

  /** Returns the key's newest record with its `version`, or null if the key has no value.
   * @param {string} topic @param {Key} key
   * @param {{ partition?: number, read?: 'linearizable' | 'leader' }} options
   * @returns {Promise<Received & { version: string } | null>} */
  async get(topic, key, { partition, read } = {}) {
    try {
      const { body, version } = await this.#call('GET', keyUrl(topic, key, '', { partition, read }))
      return { ...decode(body), topic, version }
    } catch (error) {
      if (error instanceof OttlaError && error.code === UNKNOWN_KEY) return null
      throw error
    }
  }

  /** Returns all records of the key, or only the `last` ones, oldest first and with tombstones.
   * `complete` is false if the log may have lost some.
   * @param {string} topic @param {Key} key @param {{ last?: number, partition?: number }} options
   * @returns {Promise<{ records: Received[], version: string | null, complete: boolean }>} */
  async history(topic, key, { last = Infinity, partition } = {}) {
    const records = []
    let version = null
    let complete = true
    let from
    do {
      const count = Math.min(HISTORY_PAGE_RECORDS, last - records.length)
      // Newest first, the read ends even if the key is written faster than it is read.
      const page = await this.request('GET', keyUrl(topic, key, '/records', { order: 'newest', max_records: count, from, partition }))
      // The version of a later page can belong to a record that is not returned.
      if (from === undefined) version = page.version
      complete &&= page.complete
      for (const fields of page.records) records.push({ ...decode(fields), topic })
      from = page.next
    } while (from !== null && records.length < last)
    return { records: records.reverse(), version, complete }
  }

  /** Gives the key a value, and returns its new version.
   * @param {string} topic @param {Key} key @param {unknown} value @param {WriteOptions} [options] */
  async put(topic, key, value, options) {
    if (value === undefined) throw new TypeError('put needs a value')
    return this.append(topic, key, [{ value }], options)
  }

  /** Appends a tombstone to the key, and returns its new version.
   * @param {string} topic @param {Key} key @param {WriteOptions} options */
  async delete(topic, key, options = {}) {
    const url = keyUrl(topic, key, '', { partition: options.partition })
    return (await this.#write(url, undefined, 'DELETE', conditionOf(options))).version
  }

  /** Appends all the records to the key or none, and returns its new version.
   * @param {string} topic @param {Key} key @param {NewRecord[]} records @param {WriteOptions} options */
  async append(topic, key, records, options = {}) {
    const url = keyUrl(topic, key, '/records', { partition: options.partition })
    return (await this.#write(url, { records: records.map(encode) }, 'POST', conditionOf(options))).version
  }

  /** Appends only if the partition's last offset is `ifMatch`, and returns the new last offset.
   * @param {string} topic @param {number} partition @param {NewRecord[]} records
   * @param {{ ifMatch: number | string, topicId?: string }} options @returns {Promise<number>} */
  async appendToPartition(topic, partition, records, { ifMatch, topicId }) {
    const url = topicUrl(topic, `partitions/${partition}/records`, { topic_id: topicId })
    const { body } = await this.#write(url, { records: records.map(encode) }, 'POST', conditionOf({ ifMatch: String(ifMatch) }))
    return body.offsets.at(-1).offset
  }

  /** Yields each record of the key once, or of all keys that start with it, and waits for more.
   * @param {string} topic @param {Key} key
   * @param {{ prefix?: boolean, offset?: number | string, lastEventId?: string, signal?: AbortSignal }} options
   * @returns {AsyncGenerator<Received & { event_id: string }>} */
  async *follow(topic, key, { prefix = false, offset = 'earliest', lastEventId, signal } = {}) {
    const url = topicUrl(topic, 'records', { [prefix ? 'key_prefix' : 'key']: base64url(key), key_encoding: 'base64', offset })
    let retry
    while (!signal?.aborted) {
      const node = this.#current
      try {
        for await (const { id, event, data } of this.#events(this.#nodes[node], url, lastEventId, signal)) {
          if (signal?.aborted) return
          // Every connection starts by repeating its position, which is no progress.
          if (id === undefined || id !== lastEventId) retry = undefined
          lastEventId = id ?? lastEventId
          // An event without data is a heartbeat, or has passed the records of other keys.
          if (data && !event) yield { ...decode(JSON.parse(data)), topic, event_id: id }
        }
      } catch (error) {
        if (!(error instanceof OttlaError)) throw error
        if (signal?.aborted) return
        retry ??= this.#retrier(`GET ${url}`, this.#options.retryMs)
        await retry(node, error)
      }
    }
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
      let part = []
      const written = new Set()
      for (const [index, record] of records.entries()) {
        let output = await convert(record)
        if (output.some(it => ('if_match' in it || 'if_none_match' in it) && written.has(keyOf(it)))) {
          // The condition was read before the earlier write, so store that and convert again.
          await this.transact(part, { group, ...commitOfPart(commit, records.slice(0, index)) })
          part = []
          written.clear()
          output = await convert(record)
        }
        for (const it of output) {
          part.push(it)
          written.add(keyOf(it))
        }
      }
      await this.transact(part, { group, ...commit })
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
  async request(method, path, body, { key, retryMs } = {}) {
    return (await this.#call(method, path, body, key ? { 'Idempotency-Key': key } : {}, retryMs)).body
  }

  /** Returns the JSON response, and the version in its ETag.
   * @param {string} method @param {string} path @param {object | string} [body]
   * @param {Record<string, string>} headers */
  async #call(method, path, body, headers = {}, retryMs = this.#options.retryMs) {
    const data = body && typeof body === 'object' ? JSON.stringify(body) : (body ?? '')
    const retry = this.#retrier(`${method} ${path}`, headers['Idempotency-Key'] ? Math.min(retryMs, KEYED_RETRY_MS_MAX) : retryMs)
    let mayHaveAppended = false
    for (;;) {
      const node = this.#current
      try {
        const { response, chunks } = await this.#send(this.#nodes[node], method, path, data, headers)
        // A proxy that compresses the response marks its ETag as weak.
        const version = response.headers.etag?.replace(/^(W\/)?"|"$/g, '') ?? ''
        return { body: bodyOf(response, await text(chunks)), version }
      } catch (error) {
        if (!(error instanceof OttlaError)) throw error
        // An earlier attempt may have succeeded although this one was refused.
        if (mayHaveAppended) error.outcome = 'unknown'
        mayHaveAppended = error.outcome !== 'not_appended'
        await retry(node, error)
      }
    }
  }

  /** Returns a function that prepares the attempt after a node's error, or throws the error.
   * @param {string} name @param {number} retryMs
   * @returns {(node: number, error: OttlaError) => Promise<void>} */
  #retrier(name, retryMs) {
    const deadline = performance.now() + retryMs
    let backoff = 50
    return async (node, error) => {
      if (error.retriable) this.#current = (node + 1) % this.#nodes.length
      const pause = Math.max(error.retryAfterMs, (backoff * (1 + Math.random())) / 2)
      if (!error.retriable || performance.now() + pause > deadline) throw error
      debug('retrying %s: %s', name, error.message)
      await sleep(pause)
      backoff = Math.min(2 * backoff, 1000)
    }
  }

  /** @param {string} url @param {object | string} [body] */
  #write(url, body, method = 'POST', headers = {}) {
    const timeout = `${url.includes('?') ? '&' : '?'}timeout_ms=${SERVER_TIMEOUT_MS}`
    return this.#call(method, url + timeout, body, { ...headers, 'Idempotency-Key': randomUUID() })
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

  /** Yields the fields of each server-sent event. The end of the stream throws an error.
   * @param {URL} node @param {string} url @param {string} [lastEventId] @param {AbortSignal} [signal]
   * @returns {AsyncGenerator<Record<string, string>>} */
  async *#events(node, url, lastEventId, signal) {
    const headers = { Accept: 'text/event-stream', ...(lastEventId && { 'Last-Event-ID': lastEventId }) }
    const { response, chunks } = await this.#send(node, 'GET', url, '', headers, signal)
    if (response.statusCode !== 200) bodyOf(response, await text(chunks))
    /** @type {Record<string, string>} */
    let fields = {}
    for await (const line of linesOf(chunks)) {
      if (line) {
        const [name] = line.split(':', 1)
        fields[name] = line.slice(name.length + 1).replace(/^ /, '')
        continue
      }
      if (fields.event === 'error') throw failure(500, parse(fields.data))
      if (fields.event === 'end') break
      yield fields
      fields = {}
    }
    throw new OttlaError(`${node.host}: the stream has ended`, 'not_appended', true)
  }

  /** Sends a request, and returns the response with the text of its body as it arrives.
   * @param {URL} node @param {string} method @param {string} path @param {string} data
   * @param {object} extraHeaders @param {AbortSignal} [signal] */
  async #send(node, method, path, data, extraHeaders, signal) {
    const { token, login, tls } = this.#options
    /** @type {http.OutgoingHttpHeaders} */
    const headers = { Accept: 'application/json', 'Content-Type': 'application/json', 'Content-Length': Buffer.byteLength(data), ...extraHeaders }
    if (token) headers.Authorization = `Bearer ${typeof token === 'function' ? await token() : token}`
    const options = { ...tls, method, path, headers, auth: login?.join(':'), timeout: SILENCE_MS, signal }
    const request = (node.protocol === 'https:' ? https : http).request(node, options)
    request.on('timeout', () => request.destroy(new Error('timed out')))
    /** @param {unknown} error @returns {never} */
    const fail = error => {
      const { message, code } = /** @type {NodeJS.ErrnoException} */ (error)
      const isUntrusted = request.socket instanceof TLSSocket && Boolean(request.socket.authorizationError)
      const isUnsent = code === 'ECONNREFUSED' || code === 'ENOTFOUND' || isUntrusted
      throw new OttlaError(`${node.host}: ${message || code}`, isUnsent ? 'not_appended' : 'unknown', !isUntrusted)
    }
    /** @type {http.IncomingMessage} */
    const response = await new Promise((resolve, reject) => request.on('response', resolve).on('error', reject).end(data)).catch(fail)
    /** @returns {AsyncGenerator<string>} */
    async function* chunks() {
      try {
        yield* response.setEncoding('utf8')
      } catch (error) {
        fail(error)
      }
    }
    return { response, chunks: chunks() }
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

  /** @param {(body: string) => Promise<unknown>} write @param {number} batchBytes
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

/** @param {string} topic @param {string} resource @param {Record<string, unknown>} query */
function topicUrl(topic, resource, query) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined)
  const parameters = new URLSearchParams(given.map(([name, value]) => [name, String(value)]))
  return `/v1/topics/${encodeURIComponent(topic)}/${resource}${parameters.size ? '?' : ''}${parameters}`
}

/** @param {string} topic @param {Key} key @param {string} suffix @param {Record<string, unknown>} query */
function keyUrl(topic, key, suffix, query) {
  return topicUrl(topic, `keys/${base64url(key)}${suffix}`, { key_encoding: 'base64', ...query })
}

/** Returns a key in a form that proxies leave alone. They rewrite "/", "%", "." and "..".
 * @param {Key} key */
function base64url(key) {
  if (typeof key !== 'string' && !(key instanceof Uint8Array)) throw new TypeError('a key must be text or a Uint8Array')
  return Buffer.from(key).toString('base64url') || '='
}

/** @param {WriteOptions} options */
function conditionOf(options) {
  // A misspelt condition must not make the write unconditional.
  const unknown = Object.keys(options).filter(name => name !== 'ifMatch' && name !== 'partition')
  if (unknown.length) throw new TypeError(`unknown options: ${unknown}`)
  if (!('ifMatch' in options)) return {}
  const version = options.ifMatch ?? null
  return version === null ? { 'If-None-Match': '*' } : { 'If-Match': version === '*' ? '*' : `"${version}"` }
}

/** Yields the complete lines. node:readline would also split at U+2028, which JSON can contain.
 * @param {AsyncIterable<string>} chunks */
async function* linesOf(chunks) {
  let rest = ''
  for await (const chunk of chunks) {
    const lines = chunk.split('\n')
    lines[0] = rest + lines[0]
    rest = lines.pop() ?? ''
    yield* lines
  }
}

/** Returns the JSON of a response, or throws its error.
 * @param {http.IncomingMessage} response @param {string} content */
function bodyOf(response, content) {
  const body = parse(content)
  const error = failure(response.statusCode ?? 0, body)
  if (!error) return body
  error.retryAfterMs = 1000 * Number(response.headers['retry-after']) || 0
  throw error
}

/** Returns the error in a response, which some responses with a 2xx status have too.
 * @param {number} status @param {any} body */
function failure(status, body) {
  if (body?.results?.includes('unknown')) return new OttlaError('the queue did not confirm the change', 'unknown', true)
  if (status === 204 || (status < 300 && body !== null)) return null
  const outcome = body?.outcome ?? (status >= 400 && status < 500 ? 'not_appended' : 'unknown')
  // A response without Ottla's fields comes from a proxy, or was cut short.
  const retriable = body?.retriable ?? (status < 300 || status === 408 || status === 429 || status >= 500)
  const Type = MISMATCH.includes(body?.error_code) ? VersionMismatch : OttlaError
  const error = new Type(body?.message ?? `unexpected response with status ${status}`, outcome, retriable, body?.error_code)
  if (error instanceof VersionMismatch) error.version = body.version ?? ('high_watermark' in body ? String(body.high_watermark - 1) : null)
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

/** Returns the fields that commit only the first `records` of a poll.
 * @param {any} commit @param {Received[]} records */
function commitOfPart(commit, records) {
  const ends = new Map(records.map(({ topic, partition, offset }) => [`${partition} ${topic}`, offset + 1]))
  /** @type {any[]} */
  const offsets = commit.offsets
  const moved = offsets.map(it => ({ ...it, offset: ends.get(`${it.partition} ${it.topic}`) }))
  return { ...commit, offsets: moved.filter(it => it.offset) }
}

/** Returns a record's topic and key, in a form in which equal keys are equal.
 * @param {NewRecord} record */
function keyOf({ topic, key }) {
  /** @param {string} _ @param {any} value */
  const sorted = (_, value) => (value?.constructor === Object ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value)
  return `${topic} ${base64url(typeof key === 'string' || key instanceof Uint8Array ? key : JSON.stringify(key ?? null, sorted))}`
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
  // A misspelt condition must not make the transaction unconditional.
  if ('ifMatch' in fields) throw new TypeError('the condition of a record is named if_match')
  if ('if_match' in fields && (fields.if_match ?? null) === null) Object.assign(fields, { if_match: undefined, if_none_match: '*' })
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
