// Standard input and output for the samples.

import { createInterface } from 'node:readline'

const BATCH_SIZE = 100
// A batch must fit in the topic's max.message.bytes, 1 MiB by default.
const BATCH_BYTES = 512 * 1024

/** Yields the lines of standard input in batches. A line's first word counts again as its key. */
export async function* batches() {
  let lines = []
  let total = 0
  for await (const line of createInterface({ input: process.stdin, crlfDelay: Infinity })) {
    const size = Buffer.byteLength(line.split(' ', 1)[0]) + Buffer.byteLength(line)
    if (lines.length > 0 && total + size > BATCH_BYTES) {
      yield lines
      lines = []
      total = 0
    }
    total += size
    if (lines.push(line) === BATCH_SIZE) {
      yield lines
      lines = []
      total = 0
    }
  }
  if (lines.length > 0) yield lines
}

// print() reports write errors. Without a listener, they would end the process before it leaves its group.
process.stdout.on('error', () => {})

/** Resolves once the values are written, one per line. */
export function print(values) {
  const text = values.map(value => `${value ?? ''}\n`).join('')
  return new Promise((resolve, reject) => process.stdout.write(text, error => (error ? reject(error) : resolve())))
}

/** Reports an error and sets the exit code. */
export function fail(error) {
  console.error(`error: ${error.message}`)
  process.exitCode = 1
}
