import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A correct service with the clients' defaults that copies orders to invoices, and commits afterwards. */
public class Service {
    public static void main(String[] arguments) throws Exception {
        String servers = System.getenv("KAFKA_BOOTSTRAP_SERVERS");
        Map<String, Object> writing = Map.of("bootstrap.servers", servers);
        Map<String, Object> reading = Map.of(
            "bootstrap.servers", servers, "group.id", "billing", "auto.offset.reset", "earliest",
            "enable.auto.commit", false);
        try (var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            while (true) {
                var orders = consumer.poll(Duration.ofMillis(200));
                for (var order : orders) producer.send(new ProducerRecord<>("invoices", order.value())).get();
                if (!orders.isEmpty()) consumer.commitAsync();
            }
        }
    }
}
