// Standard input and output for the samples.

import { createInterface } from 'node:readline'

/** Yields the lines of standard input in arrays of up to 100. */
export async function* batches() {
  let lines = []
  for await (const line of createInterface({ input: process.stdin, crlfDelay: Infinity })) {
    if (lines.push(line) === 100) {
      yield lines
      lines = []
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
