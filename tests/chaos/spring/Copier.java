import java.util.Map;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.KafkaMessageListenerContainer;
import org.springframework.kafka.transaction.KafkaTransactionManager;

/** Copies `orders` to `counts`, in the transactions of a Spring Kafka container. */
public class Copier {
    public static void main(String[] arguments) {
        Map<String, Object> writing = Map.of("bootstrap.servers", arguments[0], "transaction.timeout.ms", 15_000);
        var producers = new DefaultKafkaProducerFactory<>(writing, new StringSerializer(), new StringSerializer());
        producers.setTransactionIdPrefix("copier-" + System.getenv("PYKRAFT_INSTANCE") + "-");
        var template = new KafkaTemplate<>(producers);

        Map<String, Object> reading = Map.of(
            "bootstrap.servers", arguments[0],
            "group.id", "copier",
            "auto.offset.reset", "earliest",
            "isolation.level", "read_committed",
            "session.timeout.ms", 10_000);
        var consumers = new DefaultKafkaConsumerFactory<>(reading, new StringDeserializer(), new StringDeserializer());
        BatchMessageListener<String, String> copy = orders -> orders.forEach(order -> template.send("counts", order.value()));
        var properties = new ContainerProperties("orders");
        properties.setMessageListener(copy);
        properties.setKafkaAwareTransactionManager(new KafkaTransactionManager<>(producers));
        var container = new KafkaMessageListenerContainer<>(consumers, properties);
        Runtime.getRuntime().addShutdownHook(new Thread(container::stop));
        container.start();
    }
}
