// Writes each line of standard input to a topic with KafkaJS. The first word of a line is its key.

import kafkajs from 'kafkajs'
import { batches, fail } from './stdio.mjs'

const { Kafka, Partitioners, logLevel } = kafkajs

const [bootstrap, topic] = process.argv.slice(2)
if (!topic) {
  console.error('usage: node kafka-producer.mjs BOOTSTRAP TOPIC')
  process.exit(2)
}

const kafka = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.ERROR, retry: { retries: 8 } })
const producer = kafka.producer({
  idempotent: true, // The client numbers its batches, so the server recognizes a retry.
  maxInFlightRequests: 1,
  createPartitioner: Partitioners.DefaultPartitioner, // Maps keys to partitions as the Java client and the HTTP API do.
})
const partitioner = Partitioners.DefaultPartitioner()

async function fetchPartitions() {
  const admin = kafka.admin()
  try {
    await admin.connect()
    return (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0].partitions
  } finally {
    await admin.disconnect()
  }
}

try {
  const partitionMetadata = await fetchPartitions()
  await producer.connect()
  for await (const lines of batches()) {
    // When KafkaJS retries a send to several partitions, it can drop or duplicate records despite
    // idempotence. Each send therefore goes to one partition.
    const byPartition = partitionMetadata.map(() => [])
    for (const line of lines) {
      const message = { key: line.split(' ', 1)[0], value: line }
      const partition = partitioner({ topic, partitionMetadata, message })
      byPartition[partition].push({ ...message, partition })
    }
    for (const messages of byPartition) {
      if (messages.length > 0) await producer.send({ topic, messages })
    }
  }
} catch (error) {
  fail(error)
} finally {
  process.stdin.destroy()
  await producer.disconnect()
}
