// KafkaJS retries sends and fetches, but not every request that it makes while it sets itself up.

import { setTimeout as sleep } from 'node:timers/promises'

const ATTEMPTS = 8

/**
 * Repeats the action with exponential backoff while it fails with a retriable error.
 * @template T
 * @param {() => Promise<T>} action
 * @returns {Promise<T>}
 */
export async function setUp(action) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await action()
    } catch (error) {
      const isRetriable = error instanceof Error && 'retriable' in error && error.retriable
      if (!isRetriable || attempt === ATTEMPTS) throw error
      await sleep(50 * 2 ** attempt)
    }
  }
}
