// Writes each line of standard input to a topic over HTTP. The first word of a line is its key.

import { randomUUID } from 'node:crypto'
import { ApiError, request, retry } from './api.mjs'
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
  await retry(async () => {
    const { offsets } = await request('POST', `${url}/v1/topics/${encodeURIComponent(topic)}/records`, body, headers)
    // Status 207 means that some records failed. Their results contain an error instead of an offset.
    const failed = offsets.filter(result => result.error_code)
    if (failed.length === 0) return
    const worst = failed.find(result => !result.retriable) ?? failed[0]
    throw new ApiError(`${failed.length} of ${offsets.length} records failed: ${worst.message}`, worst.retriable, worst.error_code)
  })
}

try {
  for await (const lines of batches()) await produce(lines)
} catch (error) {
  fail(error)
} finally {
  process.stdin.destroy()
}
