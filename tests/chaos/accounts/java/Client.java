import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Java's client, for `Remote` in libraries.py. */
public class Client {
    static final String SERVERS = System.getenv("KAFKA_BOOTSTRAP_SERVERS");
    static KafkaProducer<String, String> writer;
    static KafkaConsumer<String, String> reader;

    public static void main(String[] arguments) {
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
            try {
                System.out.println("ok" + call(lines.nextLine().split(" ")));
            } catch (Exception error) {
                System.err.println(error);
                System.out.println("error");
            }
        }
        if (reader != null) reader.close();
    }

    static String call(String[] words) throws Exception {
        if (words[0].equals("poll")) return poll();
        if (words[0].equals("producer")) {
            if (writer != null) writer.close();
            Map<String, Object> settings = Map.of(
                "bootstrap.servers", SERVERS, "client.id", words[1], "enable.idempotence", words[2].equals("safe"),
                "acks", words[2].equals("acks-1") ? "1" : "all",
                "retries", words[2].equals("gives-up") ? 0 : Integer.MAX_VALUE);
            writer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        } else if (words[0].equals("send")) {
            writer.send(new ProducerRecord<>("invoices", words[1], words[2]))
                .get(Long.parseLong(words[3]), TimeUnit.MILLISECONDS);
        } else {
            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
            for (int i = 1; i < words.length; i++) {
                String[] place = words[i].split(":");
                offsets.put(
                    new TopicPartition("orders", Integer.parseInt(place[0])),
                    new OffsetAndMetadata(Long.parseLong(place[1])));
            }
            reader.commitSync(offsets);
        }
        return "";
    }

    static String poll() {
        if (reader == null) {
            Map<String, Object> settings = Map.of(
                "bootstrap.servers", SERVERS, "group.id", "billing", "auto.offset.reset", "earliest",
                "enable.auto.commit", false, "session.timeout.ms", 6000, "heartbeat.interval.ms", 1000);
            reader = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            reader.subscribe(List.of("orders"));
        }
        StringBuilder results = new StringBuilder();
        reader.poll(Duration.ofMillis(200))
            .forEach(each -> results.append(" " + each.partition() + ":" + each.offset() + ":" + each.value()));
        return results.toString();
    }
}
