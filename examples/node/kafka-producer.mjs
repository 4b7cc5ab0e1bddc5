// Writes each line of standard input to a topic with KafkaJS. The first word of a line is its key.

import kafkajs from 'kafkajs'
import { batches, fail } from './stdio.mjs'

const { Kafka, Partitioners, logLevel } = kafkajs

const [bootstrap, topic] = process.argv.slice(2)
if (!topic) {
  console.error('usage: node kafka-producer.mjs BOOTSTRAP TOPIC')
  process.exit(2)
}

const producer = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.ERROR }).producer({
  idempotent: true, // The client numbers its batches, so the server recognizes a retry.
  maxInFlightRequests: 1,
  retry: { retries: 8 },
  createPartitioner: Partitioners.DefaultPartitioner, // Maps keys to partitions as the Java client and the HTTP API do.
})

try {
  await producer.connect()
  for await (const lines of batches()) {
    await producer.send({ topic, messages: lines.map(line => ({ key: line.split(' ', 1)[0], value: line })) })
  }
} catch (error) {
  fail(error)
} finally {
  process.stdin.destroy()
  await producer.disconnect()
}
