package pykraft.suite;

import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.apache.kafka.common.metadata.MetadataRecordType;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.ControlRecordType;
import org.apache.kafka.common.record.ControlRecordUtils;
import org.apache.kafka.common.record.MemoryRecords;
import org.apache.kafka.common.record.Record;
import org.apache.kafka.common.record.RecordBatch;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.raft.OffsetAndEpoch;
import org.apache.kafka.snapshot.FileRawSnapshotReader;
import org.apache.kafka.snapshot.RawSnapshotReader;

/** The metadata log of a running pykraft, read from its files with Kafka's own classes. */
final class MetadataLog {
    private final Path directory;

    MetadataLog(Path dataDirectory) {
        directory = dataDirectory.resolve("__cluster_metadata-0");
    }

    long endOffset() {
        long[] offset = {0};
        forEachBatch(batch -> offset[0] = batch.nextOffset());
        return offset[0];
    }

    int epoch() {
        int[] epoch = {0};
        forEachBatch(batch -> epoch[0] = batch.partitionLeaderEpoch());
        return epoch[0];
    }

    /** The controller that led when the last batch was appended, if the log says it. */
    OptionalInt leaderId() {
        OptionalInt[] leader = {OptionalInt.empty()};
        forEachBatch(batch -> {
            if (batch.isControlBatch()) {
                for (Record record : batch) {
                    if (ControlRecordType.parse(record.key()) == ControlRecordType.LEADER_CHANGE) {
                        leader[0] = OptionalInt.of(ControlRecordUtils.deserializeLeaderChangeMessage(record).leaderId());
                    }
                }
            }
        });
        return leader[0];
    }

    /** The latest snapshot, if there is one; to be closed. */
    Optional<RawSnapshotReader> latestSnapshot() {
        try (Stream<Path> files = Files.list(directory)) {
            return files.map(file -> file.getFileName().toString()).filter(name -> name.endsWith(".checkpoint"))
                .max(Comparator.naturalOrder()).map(name -> name.split("[-.]"))
                .map(parts -> new OffsetAndEpoch(Long.parseLong(parts[0]), Integer.parseInt(parts[1])))
                .map(id -> FileRawSnapshotReader.open(directory, id));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** The metadata after the last record. */
    MetadataImage image() {
        MetadataImage[] latest = {MetadataImage.EMPTY};
        replay(0, MetadataImage.EMPTY, (delta, image) -> latest[0] = image);
        return latest[0];
    }

    /**
     * Gives `action` what each batch from the offset `first` on changes, and the metadata after it.
     *
     * `image` is the metadata before. Returns the offset after the last batch.
     */
    long replay(long first, MetadataImage image, BiConsumer<MetadataDelta, MetadataImage> action) {
        MetadataImage[] latest = {image};
        long[] next = {first};
        forEachBatch(batch -> {
            if (batch.baseOffset() >= first) {
                MetadataDelta delta = changes(latest[0], batch);
                latest[0] = delta.apply(MetadataProvenance.EMPTY);
                next[0] = batch.nextOffset();
                action.accept(delta, latest[0]);
            }
        });
        return next[0];
    }

    /** The length of all segments, which grows with each batch. */
    long size() {
        return Stream.of(Objects.requireNonNullElse(directory.toFile().listFiles(), new File[0])).mapToLong(File::length).sum();
    }

    private static MetadataDelta changes(MetadataImage image, RecordBatch batch) {
        MetadataRecordSerde serde = new MetadataRecordSerde();
        MetadataDelta delta = new MetadataDelta(image);
        if (!batch.isControlBatch()) {
            for (Record record : batch) {
                ApiMessage message = serde.read(new ByteBufferAccessor(record.value()), record.valueSize()).message();
                if (!limitsTransaction(message)) {
                    delta.replay(message);
                }
            }
        }
        return delta;
    }

    /** Such records mean nothing to an image: the log has no transaction that was aborted. */
    private static boolean limitsTransaction(ApiMessage message) {
        return message.apiKey() == MetadataRecordType.BEGIN_TRANSACTION_RECORD.id()
            || message.apiKey() == MetadataRecordType.END_TRANSACTION_RECORD.id();
    }

    private void forEachBatch(Consumer<RecordBatch> action) {
        try (Stream<Path> files = Files.list(directory)) {
            List<Path> segments = files.filter(file -> file.toString().endsWith(".log")).sorted().toList();
            for (Path segment : segments) {
                MemoryRecords.readableRecords(ByteBuffer.wrap(Files.readAllBytes(segment))).batches().forEach(action);
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
