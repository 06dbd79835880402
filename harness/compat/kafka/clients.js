// The checks of kafkajs. clients.py runs each as `node clients.js NAME`, with $KAFKA_BROKERS and $NODE_PATH.
const assert = require('node:assert/strict')
const { setTimeout: sleep } = require('node:timers/promises')
const { isDeepStrictEqual } = require('node:util')
const { AssignerProtocol, CompressionTypes, ConfigResourceTypes, Kafka, Partitioners, logLevel } = require('kafkajs')

const kafka = new Kafka({ brokers: process.env.KAFKA_BROKERS.split(','), logLevel: logLevel.WARN })
const admin = kafka.admin()
const equal = assert.deepEqual
const range = count => [...Array(count).keys()]

async function soon(probe, expected) {
  const deadline = Date.now() + 30000
  while (Date.now() < deadline && !isDeepStrictEqual(await probe(), expected)) await sleep(100)
  equal(await probe(), expected)
}

async function create(topic, numPartitions = 1, configEntries = []) {
  equal(await admin.createTopics({ topics: [{ topic, numPartitions, configEntries }] }), true)
  return topic
}

async function producer(options = {}) {
  const client = kafka.producer({ idempotent: true, createPartitioner: Partitioners.DefaultPartitioner, ...options })
  await client.connect()
  return client
}

async function join(topic, options = {}) {
  const client = kafka.consumer({ groupId: topic, heartbeatInterval: 300, maxWaitTimeInMs: 100, ...options })
  const member = { client, seen: [], share: 0, values: () => member.seen.map(message => `${message.value}`) }
  client.on(client.events.GROUP_JOIN, ({ payload }) => (member.share = payload.memberAssignment[topic]?.length))
  await client.connect()
  await client.subscribe({ topics: [topic], fromBeginning: true })
  await client.run({ eachMessage: async ({ message }) => void member.seen.push(message) })
  return member
}

async function committed(groupId, topic) {
  const [{ partitions }] = await admin.fetchOffsets({ groupId, topics: [topic] })
  return partitions.sort((a, b) => a.partition - b.partition).map(each => Number(each.offset))
}

const checks = {
  async produce() {
    const client = await producer()
    const records = range(100).map(n => [`k${n}`, n % 10 === 9 ? null : `v${n}${'x'.repeat(1000)}`, 'v'])
    for (const [codec, compression] of [['none', CompressionTypes.None], ['gzip', CompressionTypes.GZIP]]) {
      const topic = await create(`kafkajs_${codec}`)
      for (const first of [0, 50]) {
        const messages = records.slice(first, first + 50).map(([key, value, h]) => ({ key, value, headers: { h } }))
        equal((await client.send({ topic, compression, messages }))[0].baseOffset, `${first}`)
      }
      const { seen } = await join(topic)
      await soon(() => seen.map(m => [`${m.key}`, m.value && `${m.value}`, `${m.headers.h}`]), records)
    }
  },

  async groups() {
    const topic = await create('kafkajs_groups', 4)
    const client = await producer()
    const spread = prefix => client.send({ topic, messages: range(4).map(n => ({ partition: n, value: prefix + n })) })
    const first = await join(topic)
    await soon(() => first.share, 4)
    const second = await join(topic)
    await soon(() => [first.share, second.share], [2, 2])
    await spread('x')
    await soon(() => committed(topic, topic), [1, 1, 1, 1])
    equal([first.seen.length, second.seen.length], [2, 2])
    await second.client.disconnect()
    await soon(() => first.share, 4)
    await spread('y')
    await soon(() => committed(topic, topic), [2, 2, 2, 2])
    equal([...first.values(), ...second.values()].sort(), ['x0', 'x1', 'x2', 'x3', 'y0', 'y1', 'y2', 'y3'])
  },

  // clients.py has written the records. Where none is late enough, kafkajs gives the end.
  async times(base) {
    for (const [delta, offset] of [[-5, '0'], [5, '1'], [20, '2'], [21, '4'], [41, '5']]) {
      equal(await admin.fetchTopicOffsetsByTimestamp('kafkajs_times', Number(base) + delta), [{ partition: 0, offset }])
    }
  },

  async transactions() {
    const topic = await create('kafkajs_transactions')
    const source = await create('kafkajs_source')
    await (await producer()).send({ topic: source, messages: range(3).map(n => ({ value: `${n}` })) })
    const client = await producer({ transactionalId: topic, maxInFlightRequests: 1 })
    for (const [offset, value, stays] of [['1', 'a', 1], ['2', 'aborted', 1], ['3', 'b', 3]]) {
      const transaction = await client.transaction()
      await transaction.send({ topic, messages: [{ value }] })
      const topics = [{ topic: source, partitions: [{ partition: 0, offset }] }]
      await transaction.sendOffsets({ consumerGroupId: source, topics })
      await (value === 'aborted' ? transaction.abort() : transaction.commit())
      await soon(() => committed(source, source), [stays])
    }
    await soon((await join(topic)).values, ['a', 'b'])
    await soon((await join(topic, { groupId: `${topic}_all`, readUncommitted: true })).values, ['a', 'aborted', 'b'])
  },

  async admin() {
    const topic = await create('kafkajs_admin', 2, [{ name: 'retention.ms', value: '3600000' }])
    equal(await admin.createTopics({ topics: [{ topic }] }), false)
    const resource = { type: ConfigResourceTypes.TOPIC, name: topic }
    const settings = async () => {
      const resources = [{ ...resource, configNames: ['retention.ms', 'retention.bytes'] }]
      const [{ configEntries }] = (await admin.describeConfigs({ resources, includeSynonyms: false })).resources
      return Object.fromEntries(configEntries.map(entry => [entry.configName, entry.configValue]))
    }
    await soon(settings, { 'retention.ms': '3600000', 'retention.bytes': '-1' })
    // AlterConfigs resets what it does not name.
    await admin.alterConfigs({ resources: [{ ...resource, configEntries: [{ name: 'retention.bytes', value: '9000000' }] }] })
    await soon(settings, { 'retention.ms': '604800000', 'retention.bytes': '9000000' })
    await admin.createPartitions({ topicPartitions: [{ topic, count: 3 }] })
    await soon(async () => (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0].partitions.length, 3)
    await (await producer()).send({ topic, messages: ['a', 'b', 'c'].map(value => ({ partition: 0, value })) })
    await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: '2' }] })
    const { low, high } = (await admin.fetchTopicOffsets(topic)).find(each => each.partition === 0)
    equal([low, high], ['2', '3'])
    const member = await join(topic)
    await soon(member.values, ['c'])
    await soon(async () => (await committed(topic, topic))[0], 3)
    const listed = async () => (await admin.listGroups()).groups.some(group => group.groupId === topic)
    equal(await listed(), true)
    const [{ state, members }] = (await admin.describeGroups([topic])).groups
    const shares = members.map(each => AssignerProtocol.MemberAssignment.decode(each.memberAssignment).assignment[topic].length)
    equal([state, shares], ['Stable', [3]])
    await member.client.disconnect()
    await admin.deleteGroups([topic])
    await soon(listed, false)
    await admin.deleteTopics({ topics: [topic] })
    await soon(async () => (await admin.listTopics()).includes(topic), false)
  },
}

admin
  .connect()
  .then(() => checks[process.argv[2]](process.argv[3]))
  .then(
    () => process.exit(0),
    error => {
      console.error(error)
      process.exit(1)
    }
  )
