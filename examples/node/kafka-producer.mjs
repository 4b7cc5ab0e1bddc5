// Writes each line of standard input to a topic with KafkaJS. The first word of a line is its key.

import kafkajs from 'kafkajs'
import { setUp } from './kafka-setup.mjs'
import { batches, fail } from './stdio.mjs'

const { Kafka, Partitioners, logLevel } = kafkajs

const [bootstrap, topic] = process.argv.slice(2)
if (!topic) {
  console.error('usage: node kafka-producer.mjs BOOTSTRAP TOPIC')
  process.exit(2)
}

const partitioner = Partitioners.DefaultPartitioner() // Maps keys to partitions as the Java client and the HTTP API do.
let partitionMetadata // The topic's partitions, as of the last send.

const producer = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.ERROR }).producer({
  idempotent: true, // The client numbers its batches, so the server recognizes a retry.
  maxInFlightRequests: 1,
  retry: { retries: 8 },
  createPartitioner: () => request => {
    partitionMetadata = request.partitionMetadata
    return partitioner(request)
  },
})

// When KafkaJS retries a send to several partitions, it can drop or duplicate records despite
// idempotence. Each send therefore goes to one partition.
async function produce(messages) {
  if (!partitionMetadata) await producer.send({ topic, messages: [messages.shift()] })
  const byPartition = partitionMetadata.map(() => [])
  for (const message of messages) {
    const partition = partitioner({ topic, partitionMetadata, message })
    byPartition[partition].push({ ...message, partition })
  }
  for (const batch of byPartition) {
    if (batch.length > 0) await producer.send({ topic, messages: batch })
  }
}

try {
  await setUp(() => producer.connect())
  for await (const lines of batches()) await produce(lines.map(line => ({ key: line.split(' ', 1)[0], value: line })))
} catch (error) {
  fail(error)
} finally {
  process.stdin.destroy()
  await producer.disconnect()
}
process.exit() // A connection that KafkaJS replaced after a failure must not keep the process alive.
