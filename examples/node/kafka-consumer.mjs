// Prints the values of a topic as a member of a consumer group, with KafkaJS.

import { setTimeout as sleep } from 'node:timers/promises'
import kafkajs from 'kafkajs'
import { setUp } from './kafka-setup.mjs'
import { fail, print } from './stdio.mjs'

const { Kafka, logLevel } = kafkajs
const LEAVE_TIMEOUT_MS = 10_000

const [bootstrap, topic, groupId, count] = process.argv.slice(2)
if (!groupId || (count !== undefined && !/^\d+$/.test(count))) {
  console.error('usage: node kafka-consumer.mjs BOOTSTRAP TOPIC GROUP [COUNT]')
  process.exit(2)
}

// KafkaJS logs to standard output at the default level.
const kafka = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.ERROR })
const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 1000 })

/** Resolves after the given number of records or on a signal, and rejects on an error that the client cannot recover from. */
function consume(remaining) {
  return new Promise((resolve, reject) => {
    if (remaining === 0) return resolve()
    for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, resolve)
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error))

    async function eachBatch({ batch, commitOffsetsIfNecessary }) {
      const messages = batch.messages.slice(0, remaining)
      if (messages.length === 0) return
      remaining -= messages.length
      try {
        await print(messages.map(message => message.value))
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

try {
  await consumer.connect()
  await setUp(() => consumer.subscribe({ topics: [topic], fromBeginning: true }))
  await consume(Number(count ?? Infinity))
} catch (error) {
  fail(error)
} finally {
  // Disconnecting leaves the group. After a failover, KafkaJS can keep the process alive regardless.
  await Promise.race([consumer.disconnect(), sleep(LEAVE_TIMEOUT_MS)])
  process.exit()
}
