// Prints the values of a topic as a member of a consumer group, over HTTP.

import { randomUUID } from 'node:crypto'
import { MEMBER_EXISTS, RECORDS_MISSED, UNKNOWN_MEMBER, request, retry } from './api.mjs'
import { fail, print } from './stdio.mjs'

const [url, topic, group, count] = process.argv.slice(2)
if (!group || (count !== undefined && !/^\d+$/.test(count))) {
  console.error('usage: node http-consumer.mjs URL TOPIC GROUP [COUNT]')
  process.exit(2)
}

const memberId = randomUUID()
const members = `${url}/v1/groups/${encodeURIComponent(group)}/members`
const member = `${members}/${memberId}`

let stopped = false
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => (stopped = true))

async function join() {
  try {
    await retry(() => request('POST', members, { member_id: memberId, topics: [topic] }))
  } catch (error) {
    if (error.code !== MEMBER_EXISTS) throw error // If it exists, an earlier attempt succeeded and its response was lost.
  }
}

async function consume(remaining) {
  // Each poll confirms the last delivery that arrived, so the server repeats one that was lost.
  let delivery = 0
  while (remaining > 0 && !stopped) {
    try {
      const poll = `${member}/records?wait_ms=1000&max_records=${Math.min(remaining, 100)}&delivery=${delivery}`
      const page = await retry(() => request('GET', poll))
      delivery = page.delivery
      if (page.records.length === 0) continue
      await print(page.records.map(record => record.value))
      remaining -= page.records.length
      // Leaving the group would not commit them.
      await retry(() => request('POST', `${member}/offsets?delivery=${delivery}`, {}))
    } catch (error) {
      if (error.code === RECORDS_MISSED) {
        console.error(`warning: ${error.message}`) // The next poll continues after them.
        continue
      }
      if (error.code !== UNKNOWN_MEMBER) throw error
      await join() // The session expired. Continue at the committed offsets.
      delivery = 0
    }
  }
}

try {
  await join()
  await consume(Number(count ?? Infinity)).catch(fail)
  // If this fails, the group removes the member when its session expires.
  await request('DELETE', member).catch(error => console.error(`could not leave the group: ${error.message}`))
} catch (error) {
  fail(error)
}
