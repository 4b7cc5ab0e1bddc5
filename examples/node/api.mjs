// JSON requests to Ottla's HTTP API, with retries. Uses only the standard library.

import { setTimeout as sleep } from 'node:timers/promises'

export const UNKNOWN_MEMBER = 40403
export const MEMBER_EXISTS = 40902
export const RECORDS_MISSED = 41601
const ATTEMPTS = 8
const TIMEOUT_MS = 35_000 // Longer than the server's own timeout of 30 seconds.

/** A failed request. The code is 0 if Ottla did not supply one. */
export class ApiError extends Error {
  constructor(message, retriable, code = 0) {
    super(message)
    this.retriable = retriable
    this.code = code
  }
}

/** Sends one request and returns the JSON response, or null if the response is empty. */
export async function request(method, url, body, headers) {
  const message = new Request(url, {
    method,
    headers: { Accept: 'application/json', 'Content-Type': 'application/json', ...headers },
    body: JSON.stringify(body),
  })
  let response, text
  try {
    response = await fetch(message, { signal: AbortSignal.timeout(TIMEOUT_MS) })
    text = await response.text()
  } catch (error) {
    throw new ApiError(`${url}: ${error.cause?.message || error.message}`, true)
  }
  if (response.ok) return text ? JSON.parse(text) : null

  let error
  try {
    error = JSON.parse(text)
  } catch {
    // For example, a load balancer's error page.
  }
  if (!error?.error_code) throw new ApiError(`HTTP ${response.status}`, response.status >= 500)
  throw new ApiError(error.message, error.retriable, error.error_code)
}

/** Repeats the action with exponential backoff while it fails with a retriable error. */
export async function retry(action) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await action()
    } catch (error) {
      if (!error.retriable || attempt === ATTEMPTS) throw error
      console.error(`retrying: ${error.message}`)
      await sleep(50 * 2 ** attempt)
    }
  }
}
