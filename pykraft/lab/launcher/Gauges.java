package pykraft;

import com.yammer.metrics.core.MetricsRegistry;
import java.util.Collections;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.metrics.Gauge;
import org.apache.kafka.common.metrics.JmxReporter;
import org.apache.kafka.common.metrics.KafkaMetricsContext;
import org.apache.kafka.common.metrics.MetricConfig;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.server.metrics.KafkaYammerMetrics;

/** The controller's gauges in Kafka's two registries of metrics, which publish them as MBeans. */
final class Gauges {
    private static final String SERVER = "kafka.server";
    private static final String YAMMER_TYPE = "KafkaController";

    private final boolean hasOnlyDoubles;
    private final Map<String, Object> values = new ConcurrentHashMap<>();
    // Its first use adds a shutdown hook, which fails once the JVM is shutting down. A gauge can still arrive then.
    private final MetricsRegistry yammerMetrics = KafkaYammerMetrics.defaultRegistry();
    private final Metrics metrics = new Metrics(
        new MetricConfig(), Collections.singletonList(new JmxReporter()), Time.SYSTEM, new KafkaMetricsContext(SERVER));

    /** Registers both MBeans of the type app-info. Kafka's class for that is not in the same package in all releases. */
    Gauges(int nodeId, Properties build) {
        hasOnlyDoubles = build.getProperty("version").matches("([37]|[48]\\.[0-2])\\..*"); // Before 4.3, Confluent's 8.3.
        addAppInfo(nodeId, "version", "Version", build.getProperty("version"));
        addAppInfo(nodeId, "commit-id", "CommitId", build.getProperty("commitId"));
        addAppInfo(nodeId, "start-time-ms", "StartTimeMs", System.currentTimeMillis());
    }

    private void addAppInfo(int nodeId, String name, String nameWithId, Object value) {
        Map<String, String> id = Collections.singletonMap("id", String.valueOf(nodeId));
        add(metrics.metricName(name, "app-info"), (config, nowMs) -> value);
        add(metrics.metricName(nameWithId, "app-info", id), (config, nowMs) -> value);
    }

    private void add(MetricName name, Gauge<Object> gauge) {
        metrics.addMetric(name, gauge);
    }

    /** Sets a gauge of the MBeans of this type, and registers the gauge if it is new. */
    void set(String type, String name, String text) {
        String key = type + " " + name;
        boolean isNew = values.put(key, typed(type, name, text)) == null;
        if (isNew && type.equals(YAMMER_TYPE)) {
            yammerMetrics.newGauge(
                KafkaYammerMetrics.getMetricName("kafka.controller", type, name),
                new com.yammer.metrics.core.Gauge<Object>() {
                    @Override
                    public Object value() {
                        return values.get(key);
                    }
                });
        } else if (isNew) {
            add(metrics.metricName(name, type), (config, nowMs) -> values.get(key));
        }
    }

    /** Returns a value in the class that Kafka's gauge has, to which a Java agent may cast it. */
    private Object typed(String type, String name, String text) {
        if (name.equals("current-state")) {
            return text;
        }
        boolean isMeasured = name.matches(".*-(rate|avg|total)");
        if (!type.equals(YAMMER_TYPE) && (hasOnlyDoubles || isMeasured)) {
            return text.equals("nan") ? Double.NaN : Double.parseDouble(text);
        }
        if (name.endsWith("Count") || name.endsWith("State") || name.startsWith("current-")) {
            return Integer.valueOf(text);
        }
        return Long.valueOf(text);
    }
}
