package pykraft.suite;

import java.util.Optional;
import org.apache.kafka.controller.metrics.ControllerMetadataMetrics;
import org.apache.kafka.controller.metrics.ControllerMetadataMetricsPublisher;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.image.loader.LoaderManifest;
import org.apache.kafka.image.loader.LoaderManifestType;
import org.apache.kafka.server.metrics.KafkaYammerMetrics;

/** The metrics that a controller has of its metadata, as Kafka's own class computes them from pykraft's log. */
final class LogMetrics implements AutoCloseable {
    /** Less than a broker needs to learn of a change, after which tests look at the metrics. */
    private static final int POLL_MS = 5;

    private record Manifest(LoaderManifestType type, MetadataProvenance provenance) implements LoaderManifest { }

    private final MetadataLog log;
    private final ControllerMetadataMetricsPublisher publisher = new ControllerMetadataMetricsPublisher(
        new ControllerMetadataMetrics(Optional.of(KafkaYammerMetrics.defaultRegistry())), IllegalStateException::new);
    private final Thread thread = new Thread(this::follow, "pykraft-metrics");
    private MetadataImage image = MetadataImage.EMPTY;
    private volatile boolean isOpen = true;

    LogMetrics(MetadataLog log) {
        this.log = log;
        thread.setDaemon(true);
        thread.start();
    }

    private void follow() {
        try (publisher) {
            long size = log.size();
            long next = log.replay(0, image, (delta, after) -> image = after);
            publish(null, image, LoaderManifestType.SNAPSHOT);
            while (isOpen) {
                Thread.sleep(POLL_MS);
                long before = size;
                size = log.size();
                if (size != before) {
                    next = log.replay(next, image, (delta, after) -> publish(delta, after, LoaderManifestType.LOG_DELTA));
                }
            }
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        }
    }

    private void publish(MetadataDelta delta, MetadataImage after, LoaderManifestType type) {
        image = after;
        publisher.onMetadataUpdate(delta, after, new Manifest(type, MetadataProvenance.EMPTY));
    }

    @Override
    public void close() {
        isOpen = false;
        try {
            thread.join();
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        }
    }
}
