// Prints the values of a topic as a member of a consumer group, with KafkaJS.

import { setTimeout as sleep } from 'node:timers/promises'
import kafkajs from 'kafkajs'
import { setUp } from './kafka-setup.mjs'
import { fail, print } from './stdio.mjs'

const { Kafka, logLevel } = kafkajs
const LEAVE_TIMEOUT_MS = 10_000
const SILENCE_TIMEOUT_MS = 45_000 // Longer than a join, which may wait for the session of a dead member.

const [bootstrap, topic, groupId, count] = process.argv.slice(2)
if (!groupId || (count !== undefined && !/^\d+$/.test(count))) {
  console.error('usage: node kafka-consumer.mjs BOOTSTRAP TOPIC GROUP [COUNT]')
  process.exit(2)
}

// KafkaJS logs to standard output at the default level.
const kafka = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.ERROR })
let remaining = Number(count ?? Infinity)
const stop = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stop.abort())

/** Resolves after the last record, on a signal, or if the client hangs. Rejects on an error that the client cannot recover from. */
function consume(consumer) {
  return new Promise((resolve, reject) => {
    if (stop.signal.aborted) return resolve()
    stop.signal.onabort = resolve
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error))

    // After a change of coordinator, KafkaJS can stop without an error. Its heartbeats then stop too.
    let isPrinting = false
    const watchdog = setTimeout(() => (isPrinting ? watchdog.refresh() : resolve()), SILENCE_TIMEOUT_MS)
    for (const event of [consumer.events.HEARTBEAT, consumer.events.GROUP_JOIN]) consumer.on(event, () => watchdog.refresh())

    async function eachBatch({ batch, commitOffsetsIfNecessary }) {
      const messages = batch.messages.slice(0, remaining)
      if (messages.length === 0) return
      remaining -= messages.length
      try {
        isPrinting = true
        await print(messages.map(message => message.value))
        isPrinting = false
      } catch (error) {
        remaining = 0 // No later batch may commit past the records that were not printed.
        return reject(error)
      }
      try {
        // Committing after processing gives at-least-once delivery. The offset is that of the next record.
        const offset = String(BigInt(messages.at(-1).offset) + 1n)
        // If this fails after a rebalance, the client rejoins. With consumer.commitOffsets it crashes.
        await commitOffsetsIfNecessary({ topics: [{ topic, partitions: [{ partition: batch.partition, offset }] }] })
      } finally {
        if (remaining === 0) resolve()
      }
    }
    consumer.run({ autoCommit: false, eachBatch }).catch(reject)
  })
}

while (remaining > 0 && !stop.signal.aborted) {
  const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 1000 })
  try {
    await consumer.connect()
    await setUp(() => consumer.subscribe({ topics: [topic], fromBeginning: true }))
    await consume(consumer)
  } catch (error) {
    fail(error)
    stop.abort()
  }
  // Disconnecting leaves the group, unless the client hangs.
  await Promise.race([consumer.disconnect(), sleep(LEAVE_TIMEOUT_MS)])
}
process.exit() // A connection that KafkaJS replaced after a failure must not keep the process alive.
