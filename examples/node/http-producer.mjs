// Writes each line of standard input to a topic over HTTP. The first word of a line is its key.

import { randomUUID } from 'node:crypto'
import { request, retry } from './api.mjs'
import { batches, fail } from './stdio.mjs'

const [url, topic] = process.argv.slice(2)
if (!topic) {
  console.error('usage: node http-producer.mjs URL TOPIC')
  process.exit(2)
}

async function produce(lines) {
  const body = { records: lines.map(line => ({ key: line.split(' ', 1)[0], value: line })) }
  // Every attempt sends the same key and body, so the server appends each record only once.
  const headers = { 'Idempotency-Key': randomUUID() }
  await retry(() => request('POST', `${url}/v1/topics/${encodeURIComponent(topic)}/records`, body, headers))
}

try {
  for await (const lines of batches()) await produce(lines)
} catch (error) {
  fail(error)
} finally {
  process.stdin.destroy()
}
