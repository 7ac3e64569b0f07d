package example;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;

class MigrationTest {
    @Test
    void ordersSurviveAMigration() throws Exception {
        try (var pykraft = Pykraft.migration("--brokers", "2", "--controllers", "3", "--topic", "orders:3:2");
                var shop = new Shop(pykraft.bootstrapServers())) {
            shop.order("in ZooKeeper mode");

            pykraft.post("/migration/advance", Map.of("stage", "dual-write"));
            shop.order("in dual write");

            var old = pykraft.post("/kill_leader", Map.of()).getAsJsonObject().get("node_id");
            pykraft.get("/leader?wait_s=60");
            pykraft.post("/controllers/" + old + "/start", Map.of());
            shop.order("after a failover");

            pykraft.post("/migration/rollback", Map.of());
            shop.order("after the rollback");

            pykraft.post("/migration/advance", Map.of("stage", "finalized"));
            shop.order("in KRaft mode");
        }
    }

    /** Stands in for your application, with one producer and one member of a group for the whole test. */
    private static final class Shop implements AutoCloseable {
        private final KafkaProducer<String, String> producer;
        private final KafkaConsumer<String, String> consumer;

        Shop(String servers) {
            producer = new KafkaProducer<>(
                Map.of("bootstrap.servers", servers), new StringSerializer(), new StringSerializer());
            consumer = new KafkaConsumer<>(
                Map.of("bootstrap.servers", servers, "group.id", "shop", "auto.offset.reset", "earliest"),
                new StringDeserializer(),
                new StringDeserializer());
            consumer.subscribe(List.of("orders"));
        }

        /** Writes an order, and expects to read exactly that order. */
        void order(String order) throws Exception {
            producer.send(new ProducerRecord<>("orders", order)).get();
            var read = new ArrayList<String>();
            consumer.poll(Duration.ofMinutes(1)).forEach(each -> read.add(each.value()));
            assertEquals(List.of(order), read);
            consumer.commitSync();
        }

        @Override
        public void close() {
            consumer.close();
            producer.close();
        }
    }
}
