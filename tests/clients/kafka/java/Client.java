// Kafka's own client: produce, consume, groups, offsets, administration. After a part that fails the others still run.
// Run by tests/clients/run.

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.BooleanSupplier;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.Config;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.admin.CreateTopicsOptions;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.FinalizedVersionRange;
import org.apache.kafka.clients.admin.GroupListing;
import org.apache.kafka.clients.admin.MemberToRemove;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.RemoveMembersFromConsumerGroupOptions;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.CloseOptions.GroupMembershipOperation;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.InvalidOffsetException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicCollection;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.TopicPartitionReplica;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.ElectionNotNeededException;
import org.apache.kafka.common.errors.FencedInstanceIdException;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.errors.GroupNotEmptyException;
import org.apache.kafka.common.errors.GroupSubscribedToTopicException;
import org.apache.kafka.common.errors.InvalidConfigurationException;
import org.apache.kafka.common.errors.InvalidPartitionsException;
import org.apache.kafka.common.errors.InvalidReplicationFactorException;
import org.apache.kafka.common.errors.InvalidTopicException;
import org.apache.kafka.common.errors.OffsetOutOfRangeException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.errors.SecurityDisabledException;
import org.apache.kafka.common.errors.ThrottlingQuotaExceededException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.errors.UnknownMemberIdException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.errors.UnsupportedVersionException;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.quota.ClientQuotaAlteration;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.quota.ClientQuotaFilter;
import org.apache.kafka.common.quota.ClientQuotaFilterComponent;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Client extends Parts {
    static final Duration TURN = Duration.ofMillis(50);
    static final String RUN = UUID.randomUUID().toString().substring(0, 8);
    static Admin admin;

    public static void main(String[] args) {
        System.getProperties().putIfAbsent("org.slf4j.simpleLogger.defaultLogLevel", "error");
        connect(args[0]);
        admin = Admin.create(CONNECTION);
        Map<String, Part> parts = new LinkedHashMap<>();
        parts.put("codecs_and_acks", Client::codecsAndAcks);
        parts.put("idempotent", Client::idempotent);
        parts.put("records", Client::records);
        parts.put("refused_records", Client::refusedRecords);
        parts.put("group_range", () -> group("range", classic("RangeAssignor")));
        parts.put("group_cooperative_sticky", () -> group("sticky", classic("CooperativeStickyAssignor")));
        parts.put("group_of_the_new_protocol", () -> group("new", Map.of("group.protocol", "consumer")));
        parts.put("static_members", Client::staticMembers);
        parts.put("resume", Client::resume);
        parts.put("offsets", Client::offsets);
        parts.put("topics", Client::topics);
        parts.put("settings", Client::settings);
        parts.put("deleted_records", Client::deletedRecords);
        parts.put("groups", Client::groups);
        parts.put("cluster", Client::cluster);
        parts.put("quorum", Client::quorum);
        parts.put("disks", Client::disks);
        parts.put("leaders", Client::leaders);
        parts.put("producers", Client::producers);
        parts.put("quotas", Client::quotas);
        parts.put("transactions", Client::transactions);
        parts.put("not_served", Client::notServed);
        if (args.length > 1) {
            parts.keySet().retainAll(List.of(args).subList(1, args.length));
        }
        run("kafka-clients", parts, After.ANY);
    }

    // Helpers

    /** A call that has to fail with this error; its message. */
    static String refused(Class<? extends Exception> error, Future<?> future) throws Exception {
        try {
            Object result = get(future);
            throw new AssertionError("found " + result + ", expected " + error.getSimpleName());
        } catch (ExecutionException failed) {
            require(error.isInstance(failed.getCause()),
                    "found " + failed.getCause() + ", expected " + error.getSimpleName());
            return failed.getCause().getMessage();
        }
    }

    static String topic(String name, int partitions, Map<String, String> config) throws Exception {
        name = name + "-" + RUN;
        NewTopic topic = new NewTopic(name, Optional.of(partitions), Optional.empty()).configs(config);
        get(admin.createTopics(List.of(topic)).all());
        return name;
    }

    static String topic(String name, int partitions) throws Exception {
        return topic(name, partitions, Map.of());
    }

    static KafkaProducer<String, String> producer(Map<String, Object> config) {
        return new KafkaProducer<>(settings(config), new StringSerializer(), new StringSerializer());
    }

    /** Produces values, and waits for every acknowledgement. */
    static void send(String topic, List<String> values, Map<String, Object> config) throws Exception {
        try (var producer = producer(config)) {
            List<Future<RecordMetadata>> sent = new ArrayList<>();
            for (String value : values) {
                sent.add(producer.send(new ProducerRecord<>(topic, value, value)));
            }
            for (Future<RecordMetadata> each : sent) {
                get(each);
            }
        }
    }

    static List<String> numbers(int count) {
        return IntStream.range(0, count).mapToObj(Integer::toString).collect(Collectors.toList());
    }

    static KafkaConsumer<String, String> consumer(String group, Map<String, Object> config) {
        Map<String, Object> all = settings(Map.of(
                "group.id", group + "-" + RUN,
                "auto.offset.reset", "earliest",
                "enable.auto.commit", false));
        if (!"consumer".equals(config.get("group.protocol"))) {
            all.putAll(Map.of("session.timeout.ms", 6000, "heartbeat.interval.ms", 500));
        }
        all.putAll(config);
        return new KafkaConsumer<>(all, new StringDeserializer(), new StringDeserializer());
    }

    static Map<String, Object> classic(String assignor) {
        return Map.of("partition.assignment.strategy", "org.apache.kafka.clients.consumer." + assignor);
    }

    static Map<String, Object> with(Map<String, Object> config, String name, Object value) {
        Map<String, Object> all = new HashMap<>(config);
        all.put(name, value);
        return all;
    }

    /** The next records of a consumer, this many. */
    static List<ConsumerRecord<String, String>> read(KafkaConsumer<String, String> consumer, int count) {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        long end = System.nanoTime() + DEADLINE.toNanos();
        while (records.size() < count) {
            require(System.nanoTime() < end, records.size() + " of " + count + " records");
            consumer.poll(Duration.ofSeconds(1)).forEach(records::add);
        }
        return records;
    }

    static List<String> values(List<ConsumerRecord<String, String>> records) {
        return records.stream().map(ConsumerRecord::value).collect(Collectors.toList());
    }

    /** Polls all consumers until the condition holds. */
    static void until(List<KafkaConsumer<String, String>> consumers, BooleanSupplier condition) {
        long end = System.nanoTime() + DEADLINE.toNanos();
        while (!condition.getAsBoolean()) {
            require(System.nanoTime() < end, "members have " + consumers.stream()
                    .map(consumer -> consumer.assignment().toString()).collect(Collectors.joining("; ")));
            consumers.forEach(consumer -> consumer.poll(TURN));
        }
    }

    // Records

    static void codecsAndAcks() throws Exception {
        String topic = topic("java-codecs", 1);
        List<String> sent = new ArrayList<>();
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            for (String acks : List.of("all", "1", "0")) {
                List<String> values = new ArrayList<>();
                numbers(100).forEach(i -> values.add(codec + "-" + acks + "-" + i));
                send(topic, values, Map.of("compression.type", codec, "acks", acks));
                sent.addAll(values);
            }
        }
        try (var consumer = consumer("codecs", Map.of())) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            // With acks=0 a producer does not wait, so only the order within one producer is certain.
            List<String> found = values(read(consumer, sent.size()));
            same(new TreeSet<>(found), new TreeSet<>(sent));
            same(found.size(), sent.size());
        }
    }

    static void idempotent() throws Exception {
        String topic = topic("java-idempotent", 1);
        // A batch for few records: many are under way at the same time.
        send(topic, numbers(5000), Map.of("linger.ms", 0, "batch.size", 200));
        try (var consumer = consumer("idempotent", Map.of("isolation.level", "read_committed"))) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            same(values(read(consumer, 5000)), numbers(5000));
        }
    }

    static void records() throws Exception {
        String topic = topic("java-records", 3);
        long time = System.currentTimeMillis() - 5000;
        try (var producer = producer(Map.of())) {
            var full = new ProducerRecord<>(topic, 2, time, "key", "value");
            full.headers().add("h", "1".getBytes(StandardCharsets.UTF_8)).add("h", null).add("e", new byte[0]);
            RecordMetadata at = get(producer.send(full));
            same(at.offset(), 0L);
            same(at.partition(), 2);
            same(at.timestamp(), time);
            get(producer.send(new ProducerRecord<>(topic, 2, "key", null)));
            get(producer.send(new ProducerRecord<>(topic, 2, null, "no key")));
            get(producer.send(new ProducerRecord<>(topic, 2, "", "")));
            same(producer.partitionsFor(topic).size(), 3);
        }
        try (var consumer = consumer("records", Map.of())) {
            consumer.assign(List.of(new TopicPartition(topic, 2)));
            var records = read(consumer, 4);
            var full = records.get(0);
            same(List.of(full.key(), full.value(), full.timestamp()), List.of("key", "value", time));
            Header[] headers = full.headers().toArray();
            same(Arrays.stream(headers).map(Header::key).collect(Collectors.toList()), List.of("h", "h", "e"));
            require(headers[0].value()[0] == '1' && headers[1].value() == null && headers[2].value().length == 0,
                    Arrays.toString(headers));
            require("key".equals(records.get(1).key()) && records.get(1).value() == null, records.get(1));
            require(records.get(2).key() == null && "no key".equals(records.get(2).value()), records.get(2));
            require("".equals(records.get(3).key()) && "".equals(records.get(3).value()), records.get(3));
        }
    }

    static void refusedRecords() throws Exception {
        String small = topic("java-small", 1, Map.of("max.message.bytes", "2000"));
        String compacted = topic("java-compacted", 1, Map.of("cleanup.policy", "compact"));
        try (var producer = producer(Map.of())) {
            refused(RecordTooLargeException.class, producer.send(new ProducerRecord<>(small, "x".repeat(3000))));
            refused(org.apache.kafka.common.InvalidRecordException.class,
                    producer.send(new ProducerRecord<>(compacted, "no key")));
            // The producer goes on.
            get(producer.send(new ProducerRecord<>(small, "x")));
            get(producer.send(new ProducerRecord<>(compacted, "key", "value")));
        }
    }

    // Groups

    /** A second member joins, leaves, comes back and dies. */
    static void group(String name, Map<String, Object> config) throws Exception {
        String topic = topic("java-group-" + name, 4);
        String group = "group-" + name + "-" + RUN;
        send(topic, numbers(100), Map.of());
        try (var one = consumer("group-" + name, with(config, "client.id", "one"))) {
            one.subscribe(List.of(topic));
            until(List.of(one), () -> one.assignment().size() == 4);
            var two = consumer("group-" + name, with(config, "client.id", "two"));
            two.subscribe(List.of(topic));
            until(List.of(one, two), () -> one.assignment().size() == 2 && two.assignment().size() == 2);
            ConsumerGroupDescription described =
                    get(admin.describeConsumerGroups(List.of(group)).describedGroups().get(group));
            same(described.groupState(), GroupState.STABLE);
            same(described.members().stream().map(member -> member.clientId()).collect(Collectors.toSet()),
                    Set.of("one", "two"));
            same(described.members().stream().flatMap(member -> member.assignment().topicPartitions().stream())
                    .collect(Collectors.toSet()).size(), 4);
            two.close();
            until(List.of(one), () -> one.assignment().size() == 4);
            var three = consumer("group-" + name, with(config, "client.id", "three"));
            three.subscribe(List.of(topic));
            until(List.of(one, three), () -> one.assignment().size() == 2 && three.assignment().size() == 2);
            // As if killed: nobody says that it goes.
            three.close(CloseOptions.groupMembershipOperation(GroupMembershipOperation.REMAIN_IN_GROUP));
            until(List.of(one), () -> one.assignment().size() == 4);
            one.commitSync();
        }
        get(admin.deleteConsumerGroups(List.of(group)).all());
    }

    static void staticMembers() throws Exception {
        String topic = topic("java-static", 4);
        String group = "static-" + RUN;
        Map<String, Object> config = Map.of("session.timeout.ms", 30000);
        var one = consumer("static", with(config, "group.instance.id", "one"));
        var two = consumer("static", with(config, "group.instance.id", "two"));
        one.subscribe(List.of(topic));
        two.subscribe(List.of(topic));
        until(List.of(one, two), () -> one.assignment().size() == 2 && two.assignment().size() == 2);
        Set<TopicPartition> had = two.assignment();
        int generation = one.groupMetadata().generationId();
        // It comes back: nobody else notices.
        two.close();
        try (var again = consumer("static", with(config, "group.instance.id", "two"))) {
            again.subscribe(List.of(topic));
            until(List.of(one, again), () -> again.assignment().size() == 2);
            same(again.assignment(), had);
            same(List.of(one.groupMetadata().generationId(), again.groupMetadata().generationId()),
                    List.of(generation, generation));
            // There can only be one of that name.
            try (var second = consumer("static", with(config, "group.instance.id", "two"))) {
                second.subscribe(List.of(topic));
                until(List.of(one, second), () -> second.assignment().size() == 2);
                try {
                    until(List.of(one, again), () -> false);
                } catch (FencedInstanceIdException expected) {
                    // The one before is told.
                }
            }
        }
        var removed = new RemoveMembersFromConsumerGroupOptions(Set.of(new MemberToRemove("two")));
        get(admin.removeMembersFromConsumerGroup(group, removed).all());
        until(List.of(one), () -> one.assignment().size() == 4);
        one.close();
        get(admin.removeMembersFromConsumerGroup(group, new RemoveMembersFromConsumerGroupOptions()).all());
        get(admin.deleteConsumerGroups(List.of(group)).all());
    }

    static void resume() throws Exception {
        String topic = topic("java-resume", 1);
        TopicPartition partition = new TopicPartition(topic, 0);
        send(topic, numbers(10), Map.of());
        // A consumer takes an epoch that ends before its offset for a truncation, so commit that of the records.
        Optional<Integer> epoch;
        try (var consumer = consumer("resume", Map.of("max.poll.records", 4))) {
            consumer.subscribe(List.of(topic));
            var records = read(consumer, 4);
            same(values(records), numbers(4));
            epoch = records.get(3).leaderEpoch();
            consumer.commitSync();
            same(consumer.committed(Set.of(partition)).get(partition).offset(), 4L);
            consumer.commitSync(Map.of(partition, new OffsetAndMetadata(5, epoch, "a note")));
        }
        try (var consumer = consumer("resume", Map.of("enable.auto.commit", true))) {
            consumer.subscribe(List.of(topic));
            same(values(read(consumer, 5)), numbers(10).subList(5, 10));
            same(consumer.committed(Set.of(partition)).get(partition),
                    new OffsetAndMetadata(5, epoch, "a note"));
        }
        // Closing has committed.
        var offsets = admin.listConsumerGroupOffsets("resume-" + RUN).partitionsToOffsetAndMetadata();
        same(get(offsets).get(partition).offset(), 10L);
    }

    static void offsets() throws Exception {
        String topic = topic("java-offsets", 2);
        TopicPartition partition = new TopicPartition(topic, 0);
        TopicPartition empty = new TopicPartition(topic, 1);
        long time = System.currentTimeMillis() - 10_000;
        try (var producer = producer(Map.of("compression.type", "lz4", "linger.ms", 100))) {
            for (int i = 0; i < 10; i++) {
                // The latest time is not the last record's.
                long at = time + (i == 9 ? 7500 : i * 1000);
                producer.send(new ProducerRecord<>(topic, 0, at, null, Integer.toString(i)));
            }
        }
        try (var consumer = consumer("offsets", Map.of())) {
            var found = consumer.offsetsForTimes(Map.of(partition, time + 4500, empty, time));
            same(List.of(found.get(partition).offset(), found.get(partition).timestamp()), List.of(5L, time + 5000));
            require(found.get(empty) == null, found);
            require(consumer.offsetsForTimes(Map.of(partition, time + 60_000)).get(partition) == null, "in the future");
            same(consumer.beginningOffsets(List.of(partition, empty)), Map.of(partition, 0L, empty, 0L));
            same(consumer.endOffsets(List.of(partition, empty)), Map.of(partition, 10L, empty, 0L));
            consumer.assign(List.of(partition, empty));
            consumer.seek(partition, 8);
            same(values(read(consumer, 2)), List.of("8", "9"));
            same(consumer.position(partition), 10L);
            same(consumer.currentLag(partition).orElse(-1), 0L);
            consumer.seekToBeginning(List.of(partition));
            var first = read(consumer, 10).get(0);
            same(first.offset(), 0L);
            consumer.seekToEnd(List.of(partition));
            same(consumer.position(partition), 10L);
            // The client asks whether the log is still the one of that epoch.
            consumer.seek(partition, new OffsetAndMetadata(2, first.leaderEpoch(), ""));
            same(read(consumer, 8).get(0).offset(), 2L);
            // Past the end it begins anew.
            consumer.seek(partition, 1000);
            same(read(consumer, 10).get(0).offset(), 0L);
        }
        try (var consumer = consumer("offsets", Map.of("auto.offset.reset", "none"))) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, 1000);
            try {
                read(consumer, 1);
                throw new AssertionError("read past the end");
            } catch (InvalidOffsetException expected) {
                // As it should be.
            }
        }
        Map<OffsetSpec, List<Long>> specs = new LinkedHashMap<>();
        specs.put(OffsetSpec.earliest(), List.of(0L, -1L));
        specs.put(OffsetSpec.latest(), List.of(10L, -1L));
        specs.put(OffsetSpec.maxTimestamp(), List.of(8L, time + 8000));
        specs.put(OffsetSpec.forTimestamp(time + 1), List.of(1L, time + 1000));
        // tests/clients/tiered evicts every record soon after it is written.
        boolean isTiered = System.getenv("OTTLA_TIER_LOCATION") != null;
        if (isTiered) {
            var local = Map.of(partition, OffsetSpec.earliestLocal());
            Parts.until("the records are evicted", () -> get(admin.listOffsets(local).partitionResult(partition)).offset() == 10);
        }
        specs.put(OffsetSpec.earliestLocal(), List.of(isTiered ? 10L : 0L, -1L));
        specs.put(OffsetSpec.latestTiered(), List.of(isTiered ? 9L : -1L, -1L));
        for (var spec : specs.entrySet()) {
            var info = get(admin.listOffsets(Map.of(partition, spec.getKey())).partitionResult(partition));
            require(spec.getValue().equals(List.of(info.offset(), info.timestamp())),
                    spec.getKey().getClass().getSimpleName() + ": " + info);
        }
        var latest = admin.listOffsets(Map.of(empty, OffsetSpec.maxTimestamp())).partitionResult(empty);
        same(get(latest).offset(), -1L);
    }

    // Administration

    static void topics() throws Exception {
        String topic = topic("java-topics", 2, Map.of("retention.ms", "600000"));
        var described = get(admin.describeTopics(List.of(topic)).allTopicNames()).get(topic);
        same(described.partitions().size(), 2);
        same(described.partitions().get(0).replicas().size(), 3);
        // A new partition has a leader before its last follower is in sync.
        until("all replicas are in sync", () -> get(admin.describeTopics(List.of(topic)).allTopicNames())
                .get(topic).partitions().get(0).isr().size() == 3);
        Uuid id = described.topicId();
        require(!id.equals(Uuid.ZERO_UUID), "no id");
        same(get(admin.describeTopics(TopicCollection.ofTopicIds(List.of(id))).allTopicIds()).get(id).name(), topic);
        same(get(admin.listTopics().namesToListings()).get(topic).topicId(), id);

        get(admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(5))).all());
        same(get(admin.describeTopics(List.of(topic)).allTopicNames()).get(topic).partitions().size(), 5);
        refused(InvalidPartitionsException.class,
                admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(3))).all());

        refused(TopicExistsException.class, admin.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).all());
        refused(InvalidTopicException.class, admin.createTopics(List.of(new NewTopic("a b", 1, (short) 1))).all());
        refused(InvalidPartitionsException.class,
                admin.createTopics(List.of(new NewTopic("no-" + topic, 0, (short) 1))).all());
        refused(InvalidReplicationFactorException.class,
                admin.createTopics(List.of(new NewTopic("no-" + topic, 1, (short) 9))).all());
        // One that fails does not keep the others.
        var wrong = new NewTopic("no-" + topic, 1, (short) 1).configs(Map.of("no.such.setting", "1"));
        var right = new NewTopic("yes-" + topic, 1, (short) 1).configs(Map.of("cleanup.policy", "compact,delete"));
        var created = admin.createTopics(List.of(wrong, right));
        refused(InvalidConfigurationException.class, created.values().get("no-" + topic));
        get(created.values().get("yes-" + topic));
        same(get(created.config("yes-" + topic)).get("cleanup.policy").value(), "compact,delete");
        same(List.of(get(created.numPartitions("yes-" + topic)), get(created.replicationFactor("yes-" + topic))),
                List.of(1, 1));

        get(admin.deleteTopics(List.of("yes-" + topic)).all());
        get(admin.deleteTopics(TopicCollection.ofTopicIds(List.of(id))).all());
        refused(UnknownTopicOrPartitionException.class, admin.deleteTopics(List.of(topic)).all());
        refused(UnknownTopicOrPartitionException.class, admin.describeTopics(List.of(topic)).allTopicNames());
        require(!get(admin.listTopics().names()).contains(topic), "the topic is listed");
        // It gets another id.
        topic("java-topics", 1);
        require(!get(admin.listTopics().namesToListings()).get(topic).topicId().equals(id), "the same id");
    }

    static Config config(ConfigResource resource) throws Exception {
        return get(admin.describeConfigs(List.of(resource)).values().get(resource));
    }

    static KafkaFuture<Void> alter(ConfigResource resource, String name, String value, AlterConfigOp.OpType op) {
        var change = new AlterConfigOp(new ConfigEntry(name, value), op);
        return admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all();
    }

    static void settings() throws Exception {
        // The cluster may tier new topics by default, which excludes compaction.
        String name = topic("java-settings", 1, Map.of("retention.ms", "600000", "remote.storage.enable", "false"));
        ConfigResource topic = new ConfigResource(ConfigResource.Type.TOPIC, name);
        require(get(admin.listConfigResources().all()).contains(topic), "the topic is not listed");
        ConfigEntry retention = config(topic).get("retention.ms");
        same(List.of(retention.value(), retention.isDefault(), retention.source()),
                List.of("600000", false, ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG));
        require(config(topic).get("cleanup.policy").isDefault(), config(topic));
        get(alter(topic, "retention.ms", "700000", AlterConfigOp.OpType.SET));
        get(alter(topic, "cleanup.policy", "compact", AlterConfigOp.OpType.APPEND));
        same(config(topic).get("retention.ms").value(), "700000");
        same(config(topic).get("cleanup.policy").value(), "delete,compact");
        get(alter(topic, "cleanup.policy", "delete", AlterConfigOp.OpType.SUBTRACT));
        get(alter(topic, "retention.ms", "", AlterConfigOp.OpType.DELETE));
        same(config(topic).get("cleanup.policy").value(), "compact");
        require(config(topic).get("retention.ms").isDefault(), config(topic));
        refused(InvalidConfigurationException.class, alter(topic, "retention.ms", "long", AlterConfigOp.OpType.SET));
        var unknown = new ConfigResource(ConfigResource.Type.TOPIC, "no-" + name);
        refused(UnknownTopicOrPartitionException.class, admin.describeConfigs(List.of(unknown)).all());
        for (Node node : get(admin.describeCluster().nodes())) {
            var broker = new ConfigResource(ConfigResource.Type.BROKER, node.idString());
            same(config(broker).get("broker.id").value(), node.idString());
        }
    }

    static void deletedRecords() throws Exception {
        String topic = topic("java-deleted", 1);
        TopicPartition partition = new TopicPartition(topic, 0);
        send(topic, numbers(10), Map.of());
        var deleted = admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(4)));
        same(get(deleted.lowWatermarks().get(partition)).lowWatermark(), 4L);
        try (var consumer = consumer("deleted", Map.of())) {
            consumer.assign(List.of(partition));
            same(values(read(consumer, 6)), numbers(10).subList(4, 10));
            same(consumer.beginningOffsets(List.of(partition)), Map.of(partition, 4L));
        }
        refused(OffsetOutOfRangeException.class,
                admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(11))).all());
        deleted = admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(-1)));
        same(get(deleted.lowWatermarks().get(partition)).lowWatermark(), 10L);
    }

    static void groups() throws Exception {
        String topic = topic("java-groups", 3);
        String group = "groups-" + RUN;
        TopicPartition zero = new TopicPartition(topic, 0);
        TopicPartition one = new TopicPartition(topic, 1);
        // Offsets alone make a group.
        get(admin.alterConsumerGroupOffsets(group,
                Map.of(zero, new OffsetAndMetadata(3), one, new OffsetAndMetadata(4, "note"))).all());
        same(get(admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata()),
                Map.of(zero, new OffsetAndMetadata(3), one, new OffsetAndMetadata(4, "note")));
        GroupListing listing = get(admin.listGroups().all()).stream()
                .filter(each -> each.groupId().equals(group)).findAny().orElseThrow();
        same(listing.groupState().orElseThrow(), GroupState.EMPTY);
        require(get(admin.listConsumerGroups().all()).stream().anyMatch(each -> each.groupId().equals(group)),
                "a group of offsets is not among the consumers' groups");
        same(get(admin.describeConsumerGroups(List.of(group)).all()).get(group).groupState(), GroupState.EMPTY);
        get(admin.deleteConsumerGroupOffsets(group, Set.of(one)).all());
        same(get(admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata()).keySet(), Set.of(zero));

        try (var consumer = consumer("groups", Map.of())) {
            consumer.subscribe(List.of(topic));
            until(List.of(consumer), () -> consumer.assignment().size() == 3);
            consumer.commitSync();
            var described = get(admin.describeClassicGroups(List.of(group)).all()).get(group);
            same(List.of(described.protocol(), described.protocolData(), described.state().toString()),
                    List.of("consumer", "range", "Stable"));
            refused(GroupNotEmptyException.class, admin.deleteConsumerGroups(List.of(group)).all());
            refused(GroupSubscribedToTopicException.class,
                    admin.deleteConsumerGroupOffsets(group, Set.of(zero)).partitionResult(zero));
            // Not while somebody reads.
            refused(UnknownMemberIdException.class,
                    admin.alterConsumerGroupOffsets(group, Map.of(zero, new OffsetAndMetadata(1))).all());
        }
        get(admin.deleteConsumerGroups(List.of(group)).all());
        refused(GroupIdNotFoundException.class, admin.deleteConsumerGroups(List.of(group)).all());
        refused(GroupIdNotFoundException.class, admin.describeConsumerGroups(List.of(group)).all());
        same(get(admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata()), Map.of());
    }

    static void cluster() throws Exception {
        var cluster = admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true));
        require(!get(cluster.clusterId()).isEmpty(), "no id");
        Set<Integer> nodes = get(cluster.nodes()).stream().map(Node::id).collect(Collectors.toSet());
        same(nodes, Set.of(1, 2, 3));
        require(nodes.contains(get(cluster.controller()).id()), get(cluster.controller()));
        same(get(admin.describeFeatures().featureMetadata()).finalizedFeatures(),
                Map.of("transaction.version", new FinalizedVersionRange((short) 2, (short) 2),
                        "share.version", new FinalizedVersionRange((short) 1, (short) 1)));
        var rules = admin.describeAcls(AclBindingFilter.ANY).values();
        if (CONNECTION.containsKey("security.protocol")) {
            get(rules);
        } else {
            // Clients show this as a cluster without access rules; any other error is a broken cluster for them.
            refused(SecurityDisabledException.class, rules);
        }
    }

    static void quorum() throws Exception {
        var quorum = get(admin.describeMetadataQuorum().quorumInfo());
        Set<Integer> nodes = Set.of(1, 2, 3);
        require(nodes.contains(quorum.leaderId()) && quorum.highWatermark() > 0, quorum);
        same(quorum.voters().stream().map(voter -> voter.replicaId()).collect(Collectors.toSet()), nodes);
    }

    static void disks() throws Exception {
        String topic = topic("java-disks", 1);
        send(topic, numbers(100), Map.of());
        for (var node : get(admin.describeLogDirs(List.of(1, 2, 3)).allDescriptions()).entrySet()) {
            var disk = node.getValue().values().iterator().next();
            require(disk.error() == null && disk.totalBytes().getAsLong() > disk.usableBytes().getAsLong(), disk);
            var replica = disk.replicaInfos().get(new TopicPartition(topic, 0));
            require(replica.size() > 0 && !replica.isFuture(), replica);
        }
        var replica = new TopicPartitionReplica(topic, 0, 1);
        var found = get(admin.describeReplicaLogDirs(List.of(replica)).values().get(replica));
        require(found.getCurrentReplicaLogDir() != null, found);
    }

    static void leaders() throws Exception {
        String topic = topic("java-leaders", 1);
        TopicPartition partition = new TopicPartition(topic, 0);
        var elected = get(admin.electLeaders(ElectionType.PREFERRED, Set.of(partition)).partitions()).get(partition);
        require(elected.isEmpty() || elected.get() instanceof ElectionNotNeededException, elected);
        get(admin.electLeaders(ElectionType.PREFERRED, null).all());
        var unknown = new TopicPartition("no-" + topic, 0);
        elected = get(admin.electLeaders(ElectionType.PREFERRED, Set.of(unknown)).partitions()).get(unknown);
        require(elected.orElse(null) instanceof UnknownTopicOrPartitionException, elected);
        same(get(admin.listPartitionReassignments().reassignments()), Map.of());
    }

    static void producers() throws Exception {
        String topic = topic("java-producers", 1);
        TopicPartition partition = new TopicPartition(topic, 0);
        send(topic, numbers(10), Map.of("linger.ms", 100));
        var producers = get(admin.describeProducers(List.of(partition)).partitionResult(partition)).activeProducers();
        same(producers.size(), 1);
        var producer = producers.get(0);
        require(producer.producerId() >= 0 && producer.lastSequence() == 9, producer);
        require(producer.coordinatorEpoch().isEmpty(), producer);
    }

    /** Who creates too many partitions is refused, and told when to come again (KIP-599). */
    static void quotas() throws Exception {
        String name = "java-quota-" + RUN;
        var owner = new ClientQuotaEntity(Map.of(ClientQuotaEntity.CLIENT_ID, name));
        String limit = "controller_mutation_rate";
        get(admin.alterClientQuotas(List.of(new ClientQuotaAlteration(owner,
                List.of(new ClientQuotaAlteration.Op(limit, 1.0))))).all());
        var asked = ClientQuotaFilter.containsOnly(
                List.of(ClientQuotaFilterComponent.ofEntity(ClientQuotaEntity.CLIENT_ID, name)));
        same(get(admin.describeClientQuotas(asked).entities()), Map.of(owner, Map.of(limit, 1.0)));
        // A client that has had too much waits by itself before its next request, so all of it is in one.
        try (Admin limited = Admin.create(settings(Map.of("client.id", name)))) {
            var topics = List.of("a", "b").stream().map(end -> new NewTopic(name + end, 30, (short) 1)).toList();
            var made = limited.createTopics(topics, new CreateTopicsOptions().retryOnQuotaViolation(false)).values();
            get(made.get(name + "a"));
            refused(ThrottlingQuotaExceededException.class, made.get(name + "b"));
        }
    }

    /** What Ottla does not have is refused at once, by words that say so. */
    static void notServed() throws Exception {
        Class<UnsupportedVersionException> error = UnsupportedVersionException.class;
        refused(error, admin.describeDelegationToken().delegationTokens());
    }

    /** An operator sees an open transaction and terminates it. Its records stay invisible. */
    static void transactions() throws Exception {
        String topic = topic("transactions", 1);
        String id = "java-" + RUN;
        TopicPartition partition = new TopicPartition(topic, 0);
        try (var producer = producer(Map.of("transactional.id", id))) {
            producer.initTransactions();
            producer.beginTransaction();
            get(producer.send(new ProducerRecord<>(topic, "terminated")));
            var described = get(admin.describeTransactions(List.of(id)).description(id));
            same(described.state(), TransactionState.ONGOING);
            same(described.topicPartitions(), Set.of(partition));
            require(get(admin.listTransactions().all()).stream().anyMatch(each -> each.transactionalId().equals(id)),
                    "the transaction is not listed");
            get(admin.forceTerminateTransaction(id).result());
            try {
                producer.commitTransaction();
                throw new AssertionError("a fenced producer committed");
            } catch (KafkaException expected) {
                require(expected instanceof ProducerFencedException, expected);
            }
        }
        try (var producer = producer(Map.of("transactional.id", id));
                var reader = consumer("transactions", Map.of("isolation.level", "read_committed"))) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(topic, "committed"));
            producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(0)), reader.groupMetadata());
            producer.commitTransaction();
            same(reader.committed(Set.of(partition)).get(partition).offset(), 0L);
            reader.assign(List.of(partition));
            same(read(reader, 1).get(0).value(), "committed");
        }
    }
}
