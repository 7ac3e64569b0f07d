import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

/** Reads a topic in a share group and in a Streams group, and prints why each fails. Takes servers, topic, directory. */
public class OtherGroups {
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "group.id", "sharing");
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        try {
            consumer.subscribe(List.of(args[1]));
            while (true) consumer.poll(Duration.ofSeconds(1));
        } catch (RuntimeException e) {
            report("share", e);
        }
        Properties properties = new Properties();
        properties.putAll(Map.of(
            "bootstrap.servers", args[0], "application.id", "streaming", "group.protocol", "streams", "state.dir", args[2]));
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(args[1]).foreach((key, value) -> {});
        KafkaStreams streams = new KafkaStreams(builder.build(), properties);
        CompletableFuture<Throwable> failure = new CompletableFuture<>();
        streams.setUncaughtExceptionHandler(e -> {
            failure.complete(e);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
        report("streams", failure.get());
        Runtime.getRuntime().halt(0);
    }

    static void report(String kind, Throwable error) {
        while (error.getCause() != null) error = error.getCause();
        System.out.println("failed " + kind + " " + error);
    }
}
