import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A correct producer and consumer. It ends with an error if a send fails or the consumer throws. */
public class Application {
    public static void main(String[] arguments) throws InterruptedException {
        String servers = System.getenv("KAFKA_BOOTSTRAP_SERVERS");
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        new Thread(() -> consume(servers)).start();
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", servers, "client.id", "shop", "acks", "all", "enable.idempotence", true);
        KafkaProducer<String, String> producer =
            new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (int number = 0; ; number++) {
            producer.send(new ProducerRecord<>("orders", "customer-" + number % 7, "order " + number), (done, error) -> {
                if (error != null) fail(error);
            });
            Thread.sleep(50);
        }
    }

    static void consume(String servers) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", servers, "client.id", "billing", "group.id", "billing",
            "auto.offset.reset", "earliest", "auto.commit.interval.ms", 500, "session.timeout.ms", 10_000);
        KafkaConsumer<String, String> consumer =
            new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"));
        while (true) consumer.poll(Duration.ofMillis(200));
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
