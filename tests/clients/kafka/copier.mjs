// Copies a topic in transactions with KafkaJS for go/exactlyonce, and aborts some of them: copier.mjs ADDRESSES.

import kafkajs from 'kafkajs'

const { Kafka, logLevel, Partitioners } = kafkajs
const PARTITIONS = 3
const groupId = 'copiers'
const kafka = new Kafka({ brokers: process.argv[2].split(','), logLevel: logLevel.NOTHING })
const producer = kafka.producer({
  transactionalId: 'copier',
  transactionTimeout: 30_000,
  idempotent: true,
  maxInFlightRequests: 1,
  createPartitioner: Partitioners.DefaultPartitioner,
})
const consumer = kafka.consumer({ groupId, sessionTimeout: 6000, heartbeatInterval: 1000, maxWaitTimeInMs: 100 })

function exit(error) {
  console.error(String(error))
  process.exit(1)
}

/** Returns whether the transaction was committed. */
async function transact(batch) {
  const transaction = await producer.transaction()
  const messages = batch.messages.map(({ key, value }, index) => ({ key, value, partition: index % PARTITIONS }))
  const acknowledged = await transaction.send({ topic: 'output', messages })
  // When `send` retries, it skips the brokers that have answered. It thus drops the records of a partition whose
  // leadership has moved to one of them, and still succeeds.
  const isComplete = messages.every(({ partition }) => acknowledged.some(each => each.partition === partition))
  if (!isComplete) console.error('aborting, because KafkaJS has skipped a partition')
  const partitions = [{ partition: batch.partition, offset: String(BigInt(batch.lastOffset()) + 1n) }]
  await transaction.sendOffsets({ consumerGroupId: groupId, topics: [{ topic: batch.topic, partitions }] })
  const commit = isComplete && Math.random() >= 0.2
  await (commit ? transaction.commit() : transaction.abort())
  return commit
}

async function copy({ batch }) {
  let isCommitted = false
  while (!isCommitted) isCommitted = await transact(batch)
}

await producer.connect()
// The first transaction initializes the producer. That must settle the previous instance's offsets before they are read.
await (await producer.transaction()).abort()
// KafkaJS does not ask for stable offsets, so only a restart makes it safe to read them again.
consumer.on(consumer.events.CRASH, ({ payload }) => exit(payload.error))
let hasJoined = false
consumer.on(consumer.events.GROUP_JOIN, () => {
  if (hasJoined) exit('the consumer has joined again')
  hasJoined = true
})
await consumer.connect()
await consumer.subscribe({ topic: 'input', fromBeginning: true })
await consumer.run({ autoCommit: false, eachBatch: payload => copy(payload).catch(exit) })
