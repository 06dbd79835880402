// The checks of Java's client. clients.py runs each as `java -cp JARS Clients.java NAME`, with $KAFKA_BROKERS.

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

public class Clients {
    static Admin admin;

    public static void main(String[] arguments) {
        try {
            admin = Admin.create(config());
            switch (arguments[0]) {
                case "produce" -> produce();
                case "groups" -> groups("classic");
                case "consumers" -> groups("consumer");
                case "times" -> times(Long.parseLong(arguments[1]));
                case "transactions" -> transactions();
                case "admin" -> administer();
                default -> throw new IllegalArgumentException(arguments[0]);
            }
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    static Map<String, Object> config(String... pairs) {
        var config = new HashMap<String, Object>();
        config.put("bootstrap.servers", System.getenv("KAFKA_BROKERS"));
        config.put("enable.metrics.push", "false");
        for (int n = 0; n < pairs.length; n += 2) config.put(pairs[n], pairs[n + 1]);
        return config;
    }

    static void equal(String what, Object seen, Object expected) {
        if (!Objects.equals(seen, expected)) {
            throw new AssertionError(String.format("%s: %.500s instead of %.500s", what, seen, expected));
        }
    }

    static void soon(String what, Callable<Object> probe, Object expected) throws Exception {
        long deadline = System.nanoTime() + 30_000_000_000L;
        while (System.nanoTime() < deadline && !expected.equals(probe.call())) Thread.sleep(20);
        equal(what, probe.call(), expected);
    }

    static void refused(Future<?> future, Class<?> expected) throws Exception {
        try {
            future.get();
            throw new AssertionError("no " + expected);
        } catch (ExecutionException error) {
            equal("the error", error.getCause().getClass(), expected);
        }
    }

    static String create(String topic, int partitions) throws Exception {
        admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1))).all().get();
        return topic;
    }

    static KafkaProducer<String, String> producer(String... pairs) {
        var config = config(pairs);
        config.put("enable.idempotence", "true");
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    static void send(Producer<String, String> producer, String topic, int partition, String... values) throws Exception {
        for (var value : values) producer.send(new ProducerRecord<>(topic, partition, null, value)).get();
    }

    static class Member implements ConsumerRebalanceListener {
        final KafkaConsumer<String, String> client;
        final List<ConsumerRecord<String, String>> seen = new ArrayList<>();
        int rebalances;

        /** Without a group, it reads partition 0. */
        Member(String topic, String... pairs) {
            var config = config(pairs);
            config.putAll(Map.of("auto.offset.reset", "earliest", "enable.auto.commit", "false"));
            config.put("fetch.max.wait.ms", "100");
            if (!"consumer".equals(config.get("group.protocol"))) config.put("heartbeat.interval.ms", "300");
            client = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
            if (config.containsKey("group.id")) client.subscribe(List.of(topic), this);
            else client.assign(List.of(new TopicPartition(topic, 0)));
        }

        public void onPartitionsAssigned(Collection<TopicPartition> partitions) { rebalances++; }

        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

        List<String> poll() {
            client.poll(Duration.ofMillis(50)).forEach(seen::add);
            return seen.stream().map(ConsumerRecord::value).toList();
        }

        int share() {
            poll();
            return client.assignment().size();
        }
    }

    static void produce() throws Exception {
        for (var codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            var topic = create("java_" + codec, 1);
            var values = new ArrayList<String>();
            var answers = new ArrayList<Future<RecordMetadata>>();
            try (var producer = producer("compression.type", codec)) {
                for (int n = 0; n < 100; n++) {
                    values.add(n % 10 == 9 ? null : "v" + n + "x".repeat(1000));
                    var record = new ProducerRecord<>(topic, "k" + n, values.get(n));
                    record.headers().add("h", "v".getBytes());
                    answers.add(producer.send(record));
                }
            }
            var reader = new Member(topic);
            for (int n = 0; n < 100; n++) equal("offset", answers.get(n).get().offset(), (long) n);
            soon(topic, reader::poll, values);
            for (var record : reader.seen) {
                equal("key", record.key(), "k" + record.offset());
                equal("header", new String(record.headers().lastHeader("h").value()), "v");
            }
            reader.client.close();
        }
    }

    static void groups(String protocol) throws Exception {
        var topic = create("java_groups_" + protocol, 4);
        var producer = producer();
        var first = new Member(topic, "group.id", topic, "group.protocol", protocol);
        soon("one member's partitions", first::share, 4);
        var second = new Member(topic, "group.id", topic, "group.protocol", protocol, "group.instance.id", "b");
        soon("two members' partitions", () -> List.of(first.share(), second.share()), List.of(2, 2));
        for (int n = 0; n < 4; n++) send(producer, topic, n, "x");
        soon("records", () -> List.of(first.poll(), second.poll()), List.of(List.of("x", "x"), List.of("x", "x")));
        first.client.commitSync();
        second.client.commitSync();
        var before = List.of(first.rebalances, Set.copyOf(second.client.assignment()));
        second.client.close();
        var again = new Member(topic, "group.id", topic, "group.protocol", protocol, "group.instance.id", "b");
        soon("after a static member's restart", () -> List.of(first.share(), again.share()), List.of(2, 2));
        for (int n = 0; n < 20; n++) first.poll();
        equal("rebalances and partitions", List.of(first.rebalances, again.client.assignment()), before);
        first.client.close();
        soon("the remaining member's partitions", again::share, 4);
        for (int n = 0; n < 4; n++) send(producer, topic, n, "y");
        soon("records after the committed offsets", again::poll, List.of("y", "y", "y", "y"));
        var offsets = again.client.committed(again.client.assignment()).values();
        equal("committed offsets", offsets.stream().map(OffsetAndMetadata::offset).toList(), List.of(1L, 1L, 1L, 1L));
    }

    /** clients.py has written the records. */
    static void times(long base) throws Exception {
        var partition = new TopicPartition("java_times", 0);
        var client = new Member(partition.topic()).client;
        for (long[] each : new long[][] {{-5, 0, 0}, {5, 1, 10}, {20, 2, 20}, {21, 4, 40}}) {
            var found = client.offsetsForTimes(Map.of(partition, base + each[0])).get(partition);
            equal("at " + each[0], List.of(found.offset(), found.timestamp() - base), List.of(each[1], each[2]));
        }
        equal("after the last", client.offsetsForTimes(Map.of(partition, base + 41)).get(partition), null);
        equal("the end", client.endOffsets(List.of(partition)).get(partition), 5L);
    }

    static void transactions() throws Exception {
        var topic = create("java_transactions", 1);
        var source = new TopicPartition(create("java_source", 1), 0);
        send(producer(), source.topic(), 0, "1", "2", "3");
        var member = new Member(source.topic(), "group.id", source.topic());
        soon("the source", member::poll, List.of("1", "2", "3"));
        var reader = new Member(topic, "isolation.level", "read_committed");
        var producer = producer("transactional.id", topic);
        producer.initTransactions();
        var committed = new ArrayList<String>();
        long offset = 0;
        for (var value : List.of("a", "aborted", "b")) {
            producer.beginTransaction();
            send(producer, topic, 0, value);
            producer.sendOffsetsToTransaction(Map.of(source, new OffsetAndMetadata(++offset)), member.client.groupMetadata());
            for (int n = 0; n < 5; n++) equal("read_committed in an open transaction", reader.poll(), committed);
            if (value.equals("aborted")) {
                producer.abortTransaction();
            } else {
                producer.commitTransaction();
                committed.add(value);
            }
            soon("read_committed", reader::poll, committed);
            equal("the group's offset", member.client.committed(Set.of(source)).get(source).offset(), offset == 2 ? 1 : offset);
        }
        soon("read_uncommitted", new Member(topic)::poll, List.of("a", "aborted", "b"));
    }

    static void administer() throws Exception {
        var topic = "java_admin";
        var names = List.of(topic);
        var creation = List.of(new NewTopic(topic, 2, (short) 1).configs(Map.of("retention.ms", "3600000")));
        admin.createTopics(creation).all().get();
        refused(admin.createTopics(creation).all(), TopicExistsException.class);
        equal("brokers", admin.describeCluster().nodes().get().size(), System.getenv("KAFKA_BROKERS").split(",").length);
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        Callable<Object> settings = () -> {
            var config = admin.describeConfigs(List.of(resource)).all().get().get(resource);
            return List.of(config.get("retention.ms").value(), config.get("retention.bytes").value());
        };
        soon("settings", settings, List.of("3600000", "-1"));
        var change = new AlterConfigOp(new ConfigEntry("retention.bytes", "9000000"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
        soon("altered settings", settings, List.of("3600000", "9000000"));
        admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(3))).all().get();
        soon("partitions", () -> admin.describeTopics(names).allTopicNames().get().get(topic).partitions().size(), 3);
        send(producer(), topic, 0, "a", "b", "c");
        var partition = new TopicPartition(topic, 0);
        var deletion = admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(2)));
        equal("the new start", deletion.lowWatermarks().get(partition).get().lowWatermark(), 2L);
        var member = new Member(topic, "group.id", topic);
        soon("what is left", member::poll, List.of("c"));
        member.client.commitSync();
        Callable<Object> listed = () -> admin.listGroups().all().get().stream().anyMatch(each -> each.groupId().equals(topic));
        equal("the group is listed", listed.call(), true);
        var group = admin.describeConsumerGroups(names).all().get().get(topic);
        var shares = group.members().stream().map(each -> each.assignment().topicPartitions().size()).toList();
        equal("the group", List.of(group.groupState(), shares), List.of(GroupState.STABLE, List.of(3)));
        equal("its offset", admin.listConsumerGroupOffsets(topic).partitionsToOffsetAndMetadata().get().get(partition).offset(), 3L);
        refused(admin.deleteConsumerGroups(names).all(), GroupNotEmptyException.class);
        member.client.close();
        admin.deleteConsumerGroups(names).all().get();
        soon("the deleted group is listed", listed, false);
        admin.deleteTopics(names).all().get();
        soon("the deleted topic is listed", () -> admin.listTopics().names().get().contains(topic), false);
    }
}
