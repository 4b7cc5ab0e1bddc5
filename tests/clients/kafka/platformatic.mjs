// @platformatic/kafka: produce, consume, groups, offsets, administration, errors.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Admin, compressionsAlgorithms, Consumer, ListOffsetTimestamps, Producer } from '@platformatic/kafka'

const DEADLINE = 60_000
/** What settings belong to, and what a change does to one, as Kafka numbers them. */
const TOPIC = 2
const SET = 0

const [server, ...member] = process.argv.slice(2)
const run = randomBytes(4).toString('hex')
/** What a closed cluster asks for, if it is one. */
const { KAFKA_CA: authority, KAFKA_MECHANISM: mechanism, KAFKA_USER: username, KAFKA_PASSWORD: password } = process.env
const login = authority && { tls: { ca: readFileSync(authority) }, sasl: { mechanism, username, password } }
const client = { clientId: 'platformatic', bootstrapBrokers: [server], ...login }
const admin = new Admin(client)

async function topic(name, partitions = 1, config = {}) {
  name = `${name}-${run}`
  const configs = Object.entries(config).map(([name, value]) => ({ name, value }))
  const [made] = await admin.createTopics({ topics: [name], partitions, replicas: -1, configs })
  assert.deepEqual([made.name, made.partitions, made.replicas], [name, partitions, 3])
  return name
}

async function send(messages, config = {}) {
  const producer = new Producer({ ...client, ...config })
  const told = await producer.send({ messages })
  await producer.close()
  return told.offsets
}

const values = (topic, count, prefix = '') =>
  Array.from({ length: count }, (_, i) => ({ topic, partition: 0, value: Buffer.from(`${prefix}${i}`) }))

const consumer = (groupId, clientId = 'platformatic') =>
  new Consumer({ ...client, clientId, groupId, sessionTimeout: 6000, heartbeatInterval: 500, maxWaitTime: 200 })

/** The next `count` records of a topic, from the earliest or from where `options` say. */
async function read(reader, topic, count, options = { mode: 'earliest' }) {
  const stream = await reader.consume({ topics: [topic], autocommit: false, ...options })
  const records = []
  const late = setTimeout(() => stream.destroy(new Error(`${records.length} of ${count} records`)), DEADLINE)
  for await (const record of stream) {
    if (records.push(record) === count) break
  }
  clearTimeout(late)
  await stream.close()
  return records
}

/** Reads outside of any group that others know of. */
async function readOnce(topic, count, options) {
  const reader = consumer(`read-${randomBytes(4).toString('hex')}`)
  const records = await read(reader, topic, count, options)
  await reader.close(true)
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
async function refused(id, call) {
  const error = await call.then(result => assert.fail(`${id} expected, not ${JSON.stringify(result)}`), error => error)
  assert(error.findBy?.('apiId', id), error)
}

async function codecsAndAcks() {
  const name = await topic('codecs')
  const sent = []
  for (const [compression, { available }] of Object.entries(compressionsAlgorithms)) {
    for (const acks of available ? [-1, 1, 0] : []) {
      const messages = values(name, 100, `${compression}-${acks}-`)
      await send(messages, { compression, acks })
      sent.push(...messages.map(message => `${message.value}`))
    }
  }
  const got = (await readOnce(name, sent.length)).map(record => `${record.value}`)
  // With acks=0 a producer does not wait, so only the order within one producer is certain.
  assert.deepEqual(got.sort(), sent.sort())
}

async function records() {
  const name = await topic('records', 2)
  const now = BigInt(Date.now())
  const key = Buffer.from('key')
  const headers = new Map([[Buffer.from('a'), Buffer.from('')], [Buffer.from('b'), Buffer.from([0, 255])]])
  const told = await send([
    { topic: name, partition: 1, key, value: Buffer.from('value'), headers, timestamp: now - 5000n },
    { topic: name, partition: 1, key },
    { topic: name, partition: 1, value: Buffer.from('') },
  ])
  assert.deepEqual(told, [{ topic: name, partition: 1, offset: 0n }])
  const [first, tombstone, empty] = await readOnce(name, 3)
  assert.deepEqual([first.partition, first.key, first.value, first.timestamp], [1, key, Buffer.from('value'), now - 5000n])
  assert.deepEqual([...first.headers], [...headers])
  assert.deepEqual([tombstone.key, tombstone.value ?? null, tombstone.offset], [key, null, 1n])
  assert.deepEqual([empty.key ?? null, empty.value], [null, Buffer.from('')])
}

async function idempotent() {
  const name = await topic('idempotent')
  const producer = new Producer({ ...client, idempotent: true })
  const messages = values(name, 500)
  for (let at = 0; at < messages.length; at += 50) {
    const told = await producer.send({ messages: messages.slice(at, at + 50) })
    assert.equal(told.offsets[0].offset, BigInt(at))
  }
  await producer.close()
  assert.deepEqual((await readOnce(name, 500)).map(record => record.value), messages.map(message => message.value))
}

/** Joins a group, which assigns by itself from then on. */
async function join(group, topic, clientId) {
  const one = consumer(group, clientId)
  const stream = await one.consume({ topics: [topic], autocommit: false, mode: 'earliest' })
  stream.resume()
  const partitions = () => (one.assignments ?? []).flatMap(assignment => assignment.partitions)
  return { partitions, leave: () => one.close(true) }
}

async function group() {
  const name = await topic('group', 4)
  const one = await join(name, name, 'one')
  await until(() => one.partitions().length === 4)
  // Another member, in a process of its own, says once how many partitions it has, and is killed.
  const killed = spawn(process.execPath, [fileURLToPath(import.meta.url), server, name, name])
  try {
    await until(() => one.partitions().length === 2)
    assert.equal(`${await new Promise(resolve => killed.stdout.once('data', resolve))}`, '2\n')
    const described = (await admin.describeGroups({ groups: [name] })).get(name)
    assert.deepEqual([described.state, described.protocolType], ['Stable', 'consumer'])
    const members = [...described.members.values()]
    assert.deepEqual(members.map(member => member.clientId).sort(), ['killed', 'one'])
    assert.deepEqual(members.map(member => member.assignments.get(name).partitions.length), [2, 2])
    await refused('NON_EMPTY_GROUP', admin.deleteGroups({ groups: [name] }))
  } finally {
    killed.kill('SIGKILL')
  }
  // Its session must end before the others take over.
  await until(() => one.partitions().length === 4)
  const two = await join(name, name, 'two')
  await until(() => one.partitions().length === 2 && two.partitions().length === 2)
  assert.deepEqual([...one.partitions(), ...two.partitions()].sort(), [0, 1, 2, 3])
  await two.leave()
  await until(() => one.partitions().length === 4)
  await one.leave()
}

async function commits() {
  const name = await topic('commits')
  await send(values(name, 20))
  const first = consumer(name)
  const records = await read(first, name, 7)
  await records[6].commit()
  await first.close(true)
  const second = consumer(name)
  assert.deepEqual((await read(second, name, 3, { mode: 'committed' })).map(record => record.offset), [7n, 8n, 9n])
  await second.close(true)
  const committed = async () => {
    const [group] = await admin.listConsumerGroupOffsets({ groups: [name] })
    return group.topics.map(topic => [topic.name, ...topic.partitions.map(partition => partition.committedOffset)])
  }
  assert.deepEqual(await committed(), [[name, 7n]])
  const topics = [{ name, partitionOffsets: [{ partition: 0, offset: 3n }] }]
  await admin.alterConsumerGroupOffsets({ groupId: name, topics })
  assert.deepEqual(await committed(), [[name, 3n]])
  await admin.deleteConsumerGroupOffsets({ groupId: name, topics: [{ name, partitionIndexes: [0] }] })
  assert.deepEqual(await committed(), [])
  assert.equal((await admin.listGroups()).get(name).state, 'Empty')
  await admin.deleteGroups({ groups: [name] })
  await refused('GROUP_ID_NOT_FOUND', admin.deleteGroups({ groups: [name] }))
}

async function offsets() {
  const name = await topic('offsets')
  const now = BigInt(Date.now())
  await send(values(name, 10).map((message, i) => ({ ...message, timestamp: now - 10_000n + BigInt(i) * 1000n })))
  const at = async timestamp => {
    const [listed] = await admin.listOffsets({ topics: [{ name, partitions: [{ partitionIndex: 0, timestamp }] }] })
    return listed.partitions[0].offset
  }
  assert.equal(await at(now - 5500n), 5n)
  assert.equal(await at(now + 1_000_000n), -1n)
  const { EARLIEST, LATEST } = ListOffsetTimestamps
  assert.deepEqual([await at(EARLIEST), await at(LATEST)], [0n, 10n])
  const from = offset => ({ mode: 'manual', offsets: [{ topic: name, partition: 0, offset }] })
  assert.deepEqual((await readOnce(name, 2, from(8n))).map(record => record.offset), [8n, 9n])
  assert.equal((await readOnce(name, 1, from(2n)))[0].offset, 2n)
  const trim = offset => admin.deleteRecords({ topics: [{ name, partitions: [{ partition: 0, offset }] }] })
  assert.deepEqual(await trim(4n), [{ name, partitions: [{ partition: 0, lowWatermark: 4n }] }])
  assert.equal(await at(EARLIEST), 4n)
  await refused('OFFSET_OUT_OF_RANGE', trim(11n))
  assert.equal((await readOnce(name, 1, { ...from(1n), fallbackMode: 'earliest' }))[0].offset, 4n)
}

async function administration() {
  const name = await topic('admin', 1, { 'retention.ms': '600000' })
  const resource = { resourceType: TOPIC, resourceName: name }
  const retention = async () => {
    const resources = [{ ...resource, configurationKeys: ['retention.ms'] }]
    const [described] = await admin.describeConfigs({ resources, includeSynonyms: true, includeDocumentation: true })
    assert(described.configs[0].documentation)
    return described.configs[0].value
  }
  assert.equal(await retention(), '600000')
  // AlterConfigs resets all other settings, which a tiered topic refuses without the second one.
  const configs = [{ name: 'retention.ms', value: '700000' }, { name: 'remote.log.delete.on.disable', value: 'true' }]
  await admin.alterConfigs({ resources: [{ ...resource, configs }] })
  assert.equal(await retention(), '700000')
  const change = { name: 'retention.ms', value: '800000', configOperation: SET }
  await admin.incrementalAlterConfigs({ resources: [{ ...resource, configs: [change] }] })
  assert.equal(await retention(), '800000')
  await admin.createPartitions({ topics: [{ name, count: 3 }] })
  let metadata = await admin.metadata({ topics: [name], forceUpdate: true })
  // A new partition has a leader before its last follower is in sync.
  const end = Date.now() + DEADLINE
  while (metadata.topics.get(name).partitions.some(({ isr }) => isr.length < 3) && Date.now() < end) {
    await sleep(100)
    metadata = await admin.metadata({ topics: [name], forceUpdate: true })
  }
  assert.equal(metadata.brokers.size, 3)
  assert(metadata.brokers.has(metadata.controllerId))
  assert.deepEqual(metadata.topics.get(name).partitions.map(partition => partition.isr.length), [3, 3, 3])
  const dirs = await admin.describeLogDirs({ topics: [{ name, partitions: [0, 1, 2] }] })
  assert.deepEqual(dirs.map(dir => dir.results[0].topics[0].partitions.length), [3, 3, 3])
  assert((await admin.listTopics()).includes(name))
  await admin.deleteTopics({ topics: [name] })
  assert(!(await admin.listTopics()).includes(name))
}

async function errors() {
  const name = await topic('errors', 1, { 'max.message.bytes': '10000' })
  await refused('TOPIC_ALREADY_EXISTS', topic('errors'))
  await refused('INVALID_TOPIC_EXCEPTION', admin.createTopics({ topics: ['no/topic'] }))
  await refused('INVALID_REPLICATION_FACTOR', admin.createTopics({ topics: [`many-${run}`], partitions: 1, replicas: 7 }))
  await refused('INVALID_PARTITIONS', admin.createPartitions({ topics: [{ name, count: 1 }] }))
  await refused('UNKNOWN_TOPIC_OR_PARTITION', admin.deleteTopics({ topics: [`unknown-${run}`] }))
  await assert.rejects(admin.metadata({ topics: [`unknown-${run}`] }), /Unknown topic/)
  await refused('MESSAGE_TOO_LARGE', send([{ topic: name, value: Buffer.alloc(20_000) }]))
  assert.equal((await send([{ topic: name, value: Buffer.alloc(5000) }]))[0].offset, 0n)
}

if (member.length > 0) {
  const joined = await join(...member, 'killed')
  await until(() => joined.partitions().length > 0)
  console.log(joined.partitions().length)
  await sleep(DEADLINE)
  process.exit(1)
}

let failed = false
for (const part of [codecsAndAcks, records, idempotent, group, commits, offsets, administration, errors]) {
  const start = Date.now()
  const seconds = () => ((Date.now() - start) / 1000).toFixed(1)
  try {
    await part()
    console.log(`platformatic: ${part.name} (${seconds()} s)`)
  } catch (error) {
    console.log(error)
    console.log(`platformatic: ${part.name} FAILED (${seconds()} s)`)
    failed = true
  }
}
process.exit(failed ? 1 : 0)
