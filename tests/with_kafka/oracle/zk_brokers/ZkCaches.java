import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;

import kafka.server.BrokerFeatures;
import kafka.server.metadata.ZkMetadataCache;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.requests.UpdateMetadataRequest;
import org.apache.kafka.server.common.MetadataVersion;
import scala.jdk.javaapi.CollectionConverters;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.reflect.Constructor;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * The metadata caches of ZooKeeper-mode brokers, for any release from 3.4 to 3.9. Each line of the input is a command
 * for one broker, and each line of the output has what that broker tells clients afterwards.
 */
public class ZkCaches {
    private static final ObjectMapper MAPPER = new ObjectMapper();

    public static void main(String[] args) throws Exception {
        Map<Integer, ZkMetadataCache> caches = new HashMap<>();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            JsonNode command = MAPPER.readTree(line);
            int id = command.get("broker").asInt();
            ObjectNode result = MAPPER.createObjectNode();
            switch (command.get("do").asText()) {
                case "start" -> caches.put(id, inMigrationMode(id));
                case "request" -> {
                    try {
                        update(caches.get(id), command, result.putArray("ids_without_offsets"));
                    } catch (RuntimeException error) {  // A broker logs the error, and keeps its old metadata.
                        result.put("exception", error.toString());
                    }
                }
                default -> throw new IllegalArgumentException(line);
            }
            describe(caches.get(id), result);
            System.out.println(result);
            System.out.flush();
        }
    }

    /** Creates an empty cache. The constructor of each release takes another selection of the same arguments. */
    private static ZkMetadataCache inMigrationMode(int id) throws ReflectiveOperationException {
        Map<Class<?>, Object> arguments = Map.of(
            int.class, id,
            MetadataVersion.class, MetadataVersion.IBP_3_4_IV0,
            BrokerFeatures.class, BrokerFeatures.createEmpty(),
            scala.collection.Seq.class, CollectionConverters.asScala(List.of()),
            boolean.class, true);
        Constructor<?> constructor = ZkMetadataCache.class.getConstructors()[0];
        return (ZkMetadataCache) constructor.newInstance(
            Arrays.stream(constructor.getParameterTypes()).map(arguments::get).toArray());
    }

    /** A group coordinator removes the committed offsets of the partitions that the cache reports as deleted. */
    private static void update(ZkMetadataCache cache, JsonNode command, ArrayNode withoutOffsets) throws IOException {
        UpdateMetadataRequest request = UpdateMetadataRequest.parse(
            ByteBuffer.wrap(command.get("body").binaryValue()), (short) command.get("version").asInt());
        Map<String, Uuid> before = new HashMap<>(cache.topicNamesToIds());
        for (TopicPartition deleted : CollectionConverters.asJava(cache.updateMetadata(0, request))) {
            withoutOffsets.add(String.valueOf(before.get(deleted.topic())));
        }
    }

    private static void describe(ZkMetadataCache cache, ObjectNode result) {
        ObjectNode ids = result.putObject("topic_ids");
        cache.topicNamesToIds().forEach((name, id) -> ids.put(name, id.toString()));
        ArrayNode live = result.putArray("live_brokers");
        CollectionConverters.asJava(cache.getAliveBrokerNodes(new ListenerName("PLAINTEXT")))
            .forEach(node -> live.add(node.id()));
        ObjectNode cached = result.putObject("metadata");
        for (String name : CollectionConverters.asJava(cache.getAllTopics())) {
            for (TopicPartition partition : CollectionConverters.asJava(cache.getTopicPartitions(name))) {
                var state = cache.getPartitionInfo(name, partition.partition()).get();
                cached.putPOJO(partition.toString(), List.of(
                    state.leader(), state.leaderEpoch(), state.replicas(), state.isr(), state.offlineReplicas()));
            }
        }
    }
}
