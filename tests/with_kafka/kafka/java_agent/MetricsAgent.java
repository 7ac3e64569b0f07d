import com.yammer.metrics.core.Gauge;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.List;
import javax.management.MBeanAttributeInfo;
import javax.management.MBeanServer;
import javax.management.ObjectName;
import org.apache.kafka.server.metrics.KafkaYammerMetrics;

/** A Java agent that keeps writing a controller's MBeans and Yammer gauges to a file: name, class and value. */
public class MetricsAgent {
    private static final List<String> BEANS = List.of(
        "kafka.controller:type=KafkaController,*", "kafka.server:type=raft*,*", "kafka.server:type=app-info,*");

    public static void premain(String file) {
        org.slf4j.LoggerFactory.getLogger("agent"); // log4j 2 drops lines while another thread configures it.
        Thread thread = new Thread(() -> {
            while (true) {
                try {
                    Thread.sleep(200);
                    Files.move(Files.write(Path.of(file + ".new"), read()), Path.of(file), StandardCopyOption.ATOMIC_MOVE);
                } catch (Exception error) {
                    error.printStackTrace(); // An MBean is away for a moment when it gains an attribute.
                }
            }
        });
        thread.setDaemon(true);
        thread.start();
    }

    private static List<String> read() throws Exception {
        List<String> lines = new ArrayList<>();
        MBeanServer server = ManagementFactory.getPlatformMBeanServer();
        for (String pattern : BEANS) {
            for (ObjectName bean : server.queryNames(new ObjectName(pattern), null)) {
                for (MBeanAttributeInfo attribute : server.getMBeanInfo(bean).getAttributes()) {
                    lines.add(line(bean + "/" + attribute.getName(), server.getAttribute(bean, attribute.getName())));
                }
            }
        }
        KafkaYammerMetrics.defaultRegistry().allMetrics().forEach((name, metric) -> {
            if (metric instanceof Gauge<?> gauge && name.getType().equals("KafkaController")) {
                lines.add(line("yammer/" + name.getGroup() + "/" + name.getName(), gauge.value()));
            }
        });
        return lines;
    }

    private static String line(String name, Object value) {
        return name + "\t" + (value == null ? null : value.getClass().getSimpleName()) + "\t" + value;
    }
}
