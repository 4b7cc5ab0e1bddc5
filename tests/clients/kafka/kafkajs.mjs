// KafkaJS: produce, consume, groups, offsets, administration, errors.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { lz4Compress, lz4Decompress } from '@platformatic/wasm-utils'
import kafkajs from 'kafkajs'
import SnappyCodec from 'kafkajs-snappy'

const { CompressionCodecs, CompressionTypes, ConfigResourceTypes, Kafka, logLevel, Partitioners } = kafkajs
CompressionCodecs[CompressionTypes.Snappy] = SnappyCodec
CompressionCodecs[CompressionTypes.LZ4] = () => ({
  compress: async encoder => lz4Compress(encoder.buffer),
  decompress: async buffer => lz4Decompress(buffer),
})

const DEADLINE = 60_000
const [server, ...member] = process.argv.slice(2)
const run = randomBytes(4).toString('hex')
/** What a closed cluster asks for, if it is one. */
const { KAFKA_CA: authority, KAFKA_MECHANISM: mechanism, KAFKA_USER: username, KAFKA_PASSWORD: password } = process.env
const login = authority && {
  ssl: { ca: readFileSync(authority) },
  sasl: { mechanism: mechanism.toLowerCase(), username, password },
}
const client = (clientId = 'kafkajs') =>
  new Kafka({ brokers: [server], clientId, logLevel: logLevel.NOTHING, ...login })
const admin = client().admin({ retry: { retries: 2 } })

async function topic(name, numPartitions = 1, config = {}) {
  name = `${name}-${run}`
  const configEntries = Object.entries(config).map(([name, value]) => ({ name, value }))
  assert(await admin.createTopics({ topics: [{ topic: name, numPartitions, configEntries }] }))
  return name
}

async function producing(work, config = {}) {
  const producer = client().producer({ createPartitioner: Partitioners.DefaultPartitioner, ...config })
  await producer.connect()
  const result = await work(producer)
  await producer.disconnect()
  return result
}

const send = (topic, values, { acks, compression, ...config } = {}) =>
  producing(producer => producer.send({ topic, acks, compression, messages: values.map(value => ({ value })) }), config)

/** A member of a group, with what it has read and the partitions that it has. */
async function join(group, topic, clientId) {
  const consumer = client(clientId).consumer({
    groupId: group, sessionTimeout: 6000, heartbeatInterval: 500, maxWaitTimeInMs: 200, retry: { retries: 2 },
  })
  const joined = { consumer, records: [], partitions: [], crashed: null }
  consumer.on(consumer.events.GROUP_JOIN, event => {
    joined.partitions = event.payload.memberAssignment[topic] ?? []
  })
  consumer.on(consumer.events.CRASH, event => { joined.crashed = event.payload.error })
  await consumer.connect()
  await consumer.subscribe({ topics: [topic], fromBeginning: true })
  await consumer.run({
    autoCommit: false,
    eachMessage: async ({ partition, message }) => { joined.records.push({ partition, ...message }) },
  })
  joined.has = async count => {
    await until(() => joined.crashed || joined.records.length >= count)
    assert.equal(joined.crashed, null)
    return joined.records.slice(0, count)
  }
  return joined
}

/** The first `count` records of a topic. */
async function read(topic, count) {
  const reader = await join(`read-${topic}`, topic)
  const records = await reader.has(count)
  await reader.consumer.disconnect()
  return records
}

async function until(condition) {
  const end = Date.now() + DEADLINE
  while (!condition()) {
    assert(Date.now() < end, `${condition}`)
    await sleep(50)
  }
}

/** What is wrong gives the error that Kafka gives. */
async function refused(type, call) {
  const error = await call.then(result => assert.fail(`${type} expected, not ${JSON.stringify(result)}`), error => error)
  const all = [error, error.cause, ...(error.errors ?? []), ...(error.groups ?? []).map(group => group.error)]
  assert(all.some(error => error?.type === type), error)
}

async function codecsAndAcks() {
  const name = await topic('codecs')
  const sent = []
  for (const codec of ['None', 'GZIP', 'Snappy', 'LZ4']) {
    for (const acks of [-1, 1, 0]) {
      const values = Array.from({ length: 100 }, (_, i) => `${codec}-${acks}-${i}`)
      await send(name, values, { acks, compression: CompressionTypes[codec] })
      sent.push(...values)
    }
  }
  const got = (await read(name, sent.length)).map(record => record.value.toString())
  // With acks=0 a producer does not wait, so only the order within one producer is certain.
  assert.deepEqual(got.sort(), sent.sort())
}

async function records() {
  const name = await topic('records', 2)
  const now = Date.now()
  const headers = { a: ['1', ''], b: Buffer.from([0, 255]) }
  const messages = [
    { key: 'key', value: 'value', headers, partition: 1, timestamp: `${now - 5000}` },
    { key: 'key', value: null, partition: 1 },
    { key: null, value: '', partition: 1 },
  ]
  const [told] = await producing(producer => producer.send({ topic: name, messages }))
  assert.deepEqual([told.partition, told.baseOffset, told.errorCode], [1, '0', 0])
  const [first, tombstone, empty] = await read(name, 3)
  assert.deepEqual([first.partition, first.key, first.value], [1, Buffer.from('key'), Buffer.from('value')])
  assert.deepEqual({ ...first.headers }, { a: [Buffer.from('1'), Buffer.from('')], b: Buffer.from([0, 255]) })
  assert.equal(first.timestamp, `${now - 5000}`)
  assert.deepEqual([tombstone.key, tombstone.value, tombstone.offset], [Buffer.from('key'), null, '1'])
  assert.deepEqual([empty.key, empty.value], [null, Buffer.from('')])
}

async function idempotent() {
  const name = await topic('idempotent')
  const values = Array.from({ length: 500 }, (_, i) => `${i}`)
  await producing(async producer => {
    for (let at = 0; at < values.length; at += 50) {
      await producer.send({ topic: name, messages: values.slice(at, at + 50).map(value => ({ value })) })
    }
  }, { idempotent: true, maxInFlightRequests: 1 })
  assert.deepEqual((await read(name, values.length)).map(record => record.value.toString()), values)
}

async function group() {
  const name = await topic('group', 4)
  const one = await join(name, name, 'one')
  await until(() => one.partitions.length === 4)
  // Another member, in a process of its own, says once how many partitions it has, and is killed.
  const killed = spawn(process.execPath, [fileURLToPath(import.meta.url), server, name, name])
  try {
    await until(() => one.partitions.length === 2)
    assert.equal(`${await new Promise(resolve => killed.stdout.once('data', resolve))}`, '2\n')
    const [described] = (await admin.describeGroups([name])).groups
    assert.deepEqual([described.state, described.protocolType], ['Stable', 'consumer'])
    assert.deepEqual(described.members.map(member => member.clientId).sort(), ['killed', 'one'])
    await refused('NON_EMPTY_GROUP', admin.deleteGroups([name]))
  } finally {
    killed.kill('SIGKILL')
  }
  // Its session must end before the others take over.
  await until(() => one.partitions.length === 4)
  const two = await join(name, name, 'two')
  await until(() => one.partitions.length === 2 && two.partitions.length === 2)
  assert.deepEqual([...one.partitions, ...two.partitions].sort(), [0, 1, 2, 3])
  await two.consumer.disconnect()
  await until(() => one.partitions.length === 4)
  await one.consumer.disconnect()
}

async function commits() {
  const name = await topic('commits')
  await send(name, Array.from({ length: 20 }, (_, i) => `${i}`))
  const first = await join(name, name)
  await first.has(20)
  await first.consumer.commitOffsets([{ topic: name, partition: 0, offset: '7', metadata: 'seven' }])
  await first.consumer.disconnect()
  const second = await join(name, name)
  assert.equal((await second.has(13))[0].offset, '7')
  await second.consumer.disconnect()
  const committed = async () => (await admin.fetchOffsets({ groupId: name, topics: [name] }))[0].partitions
  assert.deepEqual(await committed(), [{ partition: 0, offset: '7', metadata: 'seven' }])
  assert.deepEqual((await admin.fetchOffsets({ groupId: name })).map(row => row.topic), [name])
  await admin.setOffsets({ groupId: name, topic: name, partitions: [{ partition: 0, offset: '3' }] })
  assert.equal((await committed())[0].offset, '3')
  await admin.resetOffsets({ groupId: name, topic: name, earliest: false })
  // The client commits -1, which leaves the position to the next consumer.
  assert.equal((await committed())[0].offset, '-1')
  await admin.resetOffsets({ groupId: name, topic: name, earliest: true })
  const [resolved] = await admin.fetchOffsets({ groupId: name, topics: [name], resolveOffsets: true })
  assert.equal(resolved.partitions[0].offset, '0')
  assert((await admin.listGroups()).groups.some(row => row.groupId === name && row.protocolType === 'consumer'))
  assert.deepEqual(await admin.deleteGroups([name]), [{ groupId: name, errorCode: 0 }])
  await refused('GROUP_ID_NOT_FOUND', admin.deleteGroups([name]))
}

async function offsets() {
  const name = await topic('offsets')
  const now = Date.now()
  const messages = Array.from({ length: 10 }, (_, i) => ({ value: `${i}`, timestamp: `${now - 10_000 + i * 1000}` }))
  await producing(producer => producer.send({ topic: name, messages }))
  const since = async time => (await admin.fetchTopicOffsetsByTimestamp(name, time))[0].offset
  assert.equal(await since(now - 5500), '5')
  assert.equal(await since(now + 1_000_000), '10')
  assert.deepEqual(await admin.fetchTopicOffsets(name), [{ partition: 0, offset: '10', high: '10', low: '0' }])
  const reader = await join(name, name)
  await reader.has(10)
  reader.consumer.seek({ topic: name, partition: 0, offset: '8' })
  assert.deepEqual((await reader.has(12)).slice(10).map(record => record.offset), ['8', '9'])
  await admin.deleteTopicRecords({ topic: name, partitions: [{ partition: 0, offset: '4' }] })
  assert.equal((await admin.fetchTopicOffsets(name))[0].low, '4')
  // What is gone is out of range: the client begins at the earliest record.
  reader.consumer.seek({ topic: name, partition: 0, offset: '1' })
  assert.equal((await reader.has(18))[12].offset, '4')
  await reader.consumer.disconnect()
}

async function administration() {
  const name = await topic('admin', 1, { 'retention.ms': '600000' })
  const resource = { type: ConfigResourceTypes.TOPIC, name }
  const retention = async () => {
    const asked = { includeSynonyms: true, resources: [{ ...resource, configNames: ['retention.ms'] }] }
    const [row] = (await admin.describeConfigs(asked)).resources[0].configEntries
    return [row.configValue, row.isDefault, row.configSynonyms.length]
  }
  assert.deepEqual(await retention(), ['600000', false, 2])
  // AlterConfigs resets all other settings, which a tiered topic refuses without the second one.
  const configEntries = [{ name: 'retention.ms', value: '700000' }, { name: 'remote.log.delete.on.disable', value: 'true' }]
  await admin.alterConfigs({ validateOnly: false, resources: [{ ...resource, configEntries }] })
  assert.deepEqual(await retention(), ['700000', false, 2])
  await admin.createPartitions({ topicPartitions: [{ topic: name, count: 3 }] })
  const describe = async () => (await admin.fetchTopicMetadata({ topics: [name] })).topics[0].partitions
  let partitions = await describe()
  // A new partition has a leader before its last follower is in sync.
  const end = Date.now() + DEADLINE
  while (partitions.some(({ isr }) => isr.length < 3) && Date.now() < end) {
    await sleep(100)
    partitions = await describe()
  }
  assert.deepEqual(partitions.map(({ replicas, isr }) => [replicas.length, isr.length]), [[3, 3], [3, 3], [3, 3]])
  const cluster = await admin.describeCluster()
  assert.equal(cluster.brokers.length, 3)
  assert(cluster.brokers.some(broker => broker.nodeId === cluster.controller))
  assert.deepEqual((await admin.listPartitionReassignments({})).topics, [])
  assert((await admin.listTopics()).includes(name))
  await admin.deleteTopics({ topics: [name] })
  assert(!(await admin.listTopics()).includes(name))
}

async function errors() {
  const name = await topic('errors', 1, { 'max.message.bytes': '10000' })
  assert.equal(await admin.createTopics({ topics: [{ topic: name }] }), false, 'it exists')
  const create = topic => admin.createTopics({ topics: [topic] })
  await refused('INVALID_TOPIC_EXCEPTION', create({ topic: 'no topic!' }))
  await refused('INVALID_PARTITIONS', create({ topic: `none-${run}`, numPartitions: 0 }))
  await refused('INVALID_REPLICATION_FACTOR', create({ topic: `many-${run}`, replicationFactor: 7 }))
  await refused('INVALID_PARTITIONS', admin.createPartitions({ topicPartitions: [{ topic: name, count: 1 }] }))
  await refused('UNKNOWN_TOPIC_OR_PARTITION', admin.deleteTopics({ topics: [`unknown-${run}`] }))
  await refused('UNKNOWN_TOPIC_OR_PARTITION', admin.fetchTopicMetadata({ topics: [`unknown-${run}`] }))
  const rules = { resourceType: 2, resourceName: name, resourcePatternType: 3, operation: 1, permissionType: 1 }
  if (login) assert.deepEqual((await admin.describeAcls(rules)).resources, [])
  else await refused('SECURITY_DISABLED', admin.describeAcls(rules))
  await refused('MESSAGE_TOO_LARGE', send(name, ['x'.repeat(20_000)], { retry: { retries: 2 } }))
  assert.equal((await send(name, ['x'.repeat(5000)]))[0].baseOffset, '0')
}

if (member.length > 0) {
  const joined = await join(...member, 'killed')
  await until(() => joined.partitions.length > 0)
  console.log(joined.partitions.length)
  await sleep(DEADLINE)
  process.exit(1)
}

await admin.connect()
let failed = false
for (const part of [codecsAndAcks, records, idempotent, group, commits, offsets, administration, errors]) {
  const start = Date.now()
  const seconds = () => ((Date.now() - start) / 1000).toFixed(1)
  try {
    await part()
    console.log(`kafkajs: ${part.name} (${seconds()} s)`)
  } catch (error) {
    console.log(error)
    console.log(`kafkajs: ${part.name} FAILED (${seconds()} s)`)
    failed = true
  }
}
process.exit(failed ? 1 : 0)
