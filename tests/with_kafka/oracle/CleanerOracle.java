// Runs the steps of tests/with_kafka/oracle/cleaned_logs.py, one per line, on Kafka's own log and cleaner.

import java.io.BufferedReader;
import java.io.File;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import kafka.log.*;
import kafka.log.UnifiedLog;
import kafka.utils.Pool;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.record.*;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.server.util.KafkaScheduler;
import org.apache.kafka.storage.internals.log.*;
import org.apache.kafka.storage.internals.utils.Throttler;
import scala.Option;
import scala.jdk.javaapi.CollectionConverters;

public class CleanerOracle {
    static final TopicPartition PARTITION = new TopicPartition("t", 0);
    static final LogDirFailureChannel FAILURES = new LogDirFailureChannel(1);
    static final KafkaScheduler SCHEDULER = new KafkaScheduler(1);
    static Object stats;
    static long now;
    static final Time TIME = new Time() {
        public long milliseconds() { return now; }
        public long nanoseconds() { return now * 1_000_000; }
        public void sleep(long ms) {}
        public void waitObject(Object on, Supplier<Boolean> condition, long deadline) {}
    };
    static File root;
    static Properties configs;
    static UnifiedLog log;
    static LogCleanerManager manager;
    static Cleaner cleaner;

    public static void main(String[] arguments) throws Exception {
        root = new File(arguments[0]);
        SCHEDULER.startup();
        cleaner = new Cleaner(0, new SkimpyOffsetMap(1 << 16), 1 << 16, 1 << 20, 0.9,
            new Throttler(Double.MAX_VALUE, Long.MAX_VALUE, "oracle", "bytes", TIME), TIME, each -> scala.runtime.BoxedUnit.UNIT);
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            step(line.split(" "));
        }
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }

    static void step(String[] words) throws Exception {
        switch (words[0]) {
            case "time" -> now = Long.parseLong(words[1]);
            case "open" -> {
                configs = new Properties();
                configs.put("file.delete.delay.ms", "0");
                configs.put("segment.index.bytes", "4096");
                for (int at = 1; at < words.length; at += 2) configs.put(words[at], words[at + 1]);
                open(0);
            }
            case "append" -> append(HexFormat.of().parseHex(words[1]));
            case "roll" -> log.roll(Option.empty());
            case "commit" -> log.updateHighWatermark(Long.parseLong(words[1]));
            case "truncate" -> {
                log.truncateTo(Long.parseLong(words[1]));
                manager.maybeTruncateCheckpoint(log.parentDirFile(), PARTITION, log.activeSegment().baseOffset());
            }
            case "delete" -> log.maybeIncrementLogStartOffset(Long.parseLong(words[1]), LogStartOffsetIncrementReason.ClientRecordDeletion);
            case "copy" -> {
                List<byte[]> batches = batches();
                long highWatermark = log.highWatermark();
                open(log.logStartOffset());
                for (byte[] each : batches) append(each);
                log.updateHighWatermark(highWatermark);
            }
            case "compact" -> {
                Option<LogToClean> due = manager.grabFilthiestCompactedLog(TIME, new PreCleanStats());
                if (due.isDefined()) manager.doneCleaning(PARTITION, log.parentDirFile(), (Long) cleaner.doClean(due.get(), now)._1());
            }
            case "compact_now" -> {
                long end = LogCleanerManager.cleanableOffsets(log, manager.allCleanerCheckpoints().get(PARTITION), now).firstUncleanableDirtyOffset();
                if (end > log.logStartOffset()) {
                    Object cleaned = cleaner.doClean(new LogToClean(PARTITION, log, log.logStartOffset(), end, false), now)._1();
                    manager.updateCheckpoints(log.parentDirFile(), (Option) Option.apply(new scala.Tuple2<>(PARTITION, cleaned)), Option.empty());
                }
            }
            case "retain", "retain_now" -> log.deleteOldSegments();
            case "expire" -> log.removeExpiredProducers(now);
            case "show" -> show(Long.parseLong(words[1]));
            default -> throw new IllegalArgumentException(words[0]);
        }
    }

    static void open(long startOffset) throws Exception {
        if (log != null) log.close();
        File parent = Files.createTempDirectory(root.toPath(), "log").toFile();
        log = UnifiedLog.apply(new File(parent, "t-0"), new LogConfig(configs), 0, 0, SCHEDULER, topicStats(), TIME, 900_000,
            new ProducerStateManagerConfig(5_000, false), Integer.MAX_VALUE, FAILURES, true, Option.empty(), false,
            new ConcurrentHashMap<>(), false, LogOffsetsListener.NO_OP_OFFSETS_LISTENER);
        if (startOffset > 0) log.truncateFullyAndStartAt(startOffset, Option.empty());
        Pool<TopicPartition, UnifiedLog> logs = new Pool<>(Option.empty());
        logs.put(PARTITION, log);
        manager = new LogCleanerManager(CollectionConverters.asScala(List.of(parent)), logs, FAILURES);
    }

    static void append(byte[] batch) throws Exception {
        MemoryRecords records = MemoryRecords.readableRecords(ByteBuffer.wrap(batch));
        long timestamp = records.firstBatch().maxTimestamp();
        log.appendAsFollower(records, Integer.MAX_VALUE);
        // The file has the machine's time otherwise.
        log.activeSegment().setLastModified(timestamp >= 0 ? timestamp : now);
    }

    static List<byte[]> batches() {
        List<byte[]> found = new ArrayList<>();
        for (LogSegment segment : log.logSegments()) {
            for (RecordBatch batch : segment.log().batches()) {
                ByteBuffer bytes = ByteBuffer.allocate(batch.sizeInBytes());
                batch.writeTo(bytes);
                if (batch.lastOffset() >= log.logStartOffset()) found.add(bytes.array());
            }
        }
        return found;
    }

    // Kafka 4.0 has moved this class, and has changed the result of the next method.
    @SuppressWarnings("unchecked")
    static <T> T topicStats() throws Exception {
        for (String name : List.of("kafka.server", "org.apache.kafka.storage.log.metrics")) {
            try {
                if (stats == null) stats = Class.forName(name + ".BrokerTopicStats").getConstructor(boolean.class).newInstance(false);
            } catch (ClassNotFoundException moved) {
                continue;
            }
        }
        return (T) stats;
    }

    static long offsetAt(long timestamp) throws Exception {
        Object result = log.fetchOffsetByTimestamp(timestamp, Option.empty());
        Object found = result instanceof Option<?> old ? (old.isDefined() ? old.get() : null)
            : ((Optional<?>) result.getClass().getMethod("timestampAndOffsetOpt").invoke(result)).orElse(null);
        return found == null ? -1 : ((FileRecords.TimestampAndOffset) found).offset;
    }

    static void show(long timestamp) throws Exception {
        List<String> batches = new ArrayList<>();
        for (byte[] each : batches()) batches.add('"' + HexFormat.of().formatHex(each) + '"');
        List<List<Long>> aborted = new ArrayList<>(), producers = new ArrayList<>();
        for (AbortedTxn each : CollectionConverters.asJava(log.collectAbortedTransactions(log.logStartOffset(), log.logEndOffset() + 1))) {
            if (each.lastOffset() >= log.logStartOffset()) aborted.add(List.of(each.producerId(), each.firstOffset(), each.lastOffset()));
        }
        log.producerStateManager().activeProducers().forEach((id, each) -> producers.add(List.of(id, (long) each.producerEpoch(), each.lastDataOffset())));
        List<Long> offsets = List.of(log.logStartOffset(), log.lastStableOffset(), log.logEndOffset());
        System.out.println("result " + List.of(offsets, batches, aborted, producers, List.of(offsetAt(timestamp), offsetAt(-3))));
    }
}
