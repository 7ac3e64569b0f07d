import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Lists, produces, consumes and commits with the client's defaults, and prints each step. At last it compresses. */
public class Usual {
    public static void main(String[] arguments) throws Exception {
        String name = arguments[1];
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "group.id", name, "auto.offset.reset", "earliest");
        List<String> values = List.of("first", "x".repeat(100_000), "last");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
             var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            done("list", consumer.listTopics().get(name).size() == 2);
            for (int number = 0; number < values.size(); number++) {
                producer.send(new ProducerRecord<>(name, number % 2, null, values.get(number))).get();
            }
            done("produce", true);
            consumer.subscribe(List.of(name));
            List<String> received = new ArrayList<>();
            while (received.size() < values.size()) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> received.add(record.value()));
            }
            done("consume", received.containsAll(values));
            consumer.commitSync();
            var first = new TopicPartition(name, 0);
            done("commit", consumer.committed(Set.of(first)).get(first).offset() == 2);
            consumer.poll(Duration.ofMillis(3500)); // Until a heartbeat.
        }
        for (String compression : List.of("gzip", "snappy", "lz4", "zstd")) {
            settings = Map.of("bootstrap.servers", arguments[0], "compression.type", compression);
            try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                producer.send(new ProducerRecord<>(name, "x".repeat(100_000))).get();
            }
        }
    }

    private static void done(String step, boolean isRight) {
        if (!isRight) {
            System.exit(1);
        }
        System.out.println(step);
    }
}
