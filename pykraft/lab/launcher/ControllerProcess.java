package pykraft;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** pykraft's controller as a child of this JVM. The module pykraft.cli.launched describes what the two exchange. */
public final class ControllerProcess {
    private static final Logger LOG = LoggerFactory.getLogger("pykraft");
    private static final Pattern LOG_LINE =
        Pattern.compile("\\[[^]]*] ([A-Z]+) (.*) \\(([^\\s,]+)(?:,(\\S+))?\\)", Pattern.DOTALL);
    private static final String GAUGE_LOGGER = "pykraft.gauges";
    private static final int KILLED_BY_SIGTERM = 143;

    private final Process process;
    private final Gauges gauges;
    private final SiteLog siteLog = new SiteLog();
    private final CountDownLatch logEnded = new CountDownLatch(1);

    private ControllerProcess(Process process, Gauges gauges) {
        this.process = process;
        this.gauges = gauges;
    }

    /** Runs the controller with the arguments of kafka-server-start.sh, and returns its exit code. */
    public static int run(int nodeId, String[] args) throws IOException, InterruptedException {
        String python = python();
        LOG.warn("This node runs pykraft's controller, not Apache Kafka's. It is for test clusters. Python: {}", python);
        Properties build = kafkaBuild();
        Gauges gauges = new Gauges(nodeId, build);
        List<String> command = Arrays.asList(python, "-P", "-m", "pykraft.cli.launched", build.getProperty("version"));
        Process process = new ProcessBuilder(command).redirectOutput(ProcessBuilder.Redirect.INHERIT).start();
        ControllerProcess controller = new ControllerProcess(process, gauges);
        controller.sendSystemProperties(args);
        Runtime.getRuntime().addShutdownHook(new Thread(controller::shutDown, "kafka-shutdown-hook"));
        controller.relayLog();
        return process.waitFor();
    }

    /** Returns the version and the commit id of the Kafka on the class path. */
    private static Properties kafkaBuild() throws IOException {
        try (InputStream stream = ControllerProcess.class.getResourceAsStream("/kafka/kafka-version.properties")) {
            Properties build = new Properties();
            build.load(stream);
            return build;
        }
    }

    /** Returns the interpreter that made the jar or, on a host without it, the one on the PATH. */
    private static String python() throws IOException {
        try (BufferedReader reader = lines(ControllerProcess.class.getResourceAsStream("python"))) {
            String recorded = reader.readLine();
            return new File(recorded).exists() ? recorded : "python3";
        }
    }

    private static BufferedReader lines(InputStream stream) {
        return new BufferedReader(new InputStreamReader(stream, UTF_8));
    }

    /** Scripts search the list of processes for words of Kafka's arguments, and must find only the JVM. */
    private void sendSystemProperties(String[] args) {
        Properties properties = new Properties();
        properties.putAll(System.getProperties());
        properties.setProperty("pykraft.kafka.loggers", "true");
        for (int index = 0; index < args.length; index++) {
            properties.setProperty("pykraft.argument." + index, args[index]);
        }
        try {
            properties.store(process.getOutputStream(), null);
            sendEmptyLine();
        } catch (IOException error) {
            LOG.debug("The controller has ended already; its log says why.", error);
        }
    }

    private void sendEmptyLine() throws IOException {
        process.getOutputStream().write('\n');
        process.getOutputStream().flush();
    }

    /** Process.destroy() would close the controller's input, which tells it that this JVM was killed. */
    private void shutDown() {
        try {
            sendEmptyLine();
            logEnded.await();
            int code = process.waitFor();
            if (code != 0 && code != KILLED_BY_SIGTERM) {
                Runtime.getRuntime().halt(code);
            }
        } catch (IOException | InterruptedException error) {
            LOG.debug("The controller has ended already.", error);
        }
    }

    private void relayLog() throws IOException {
        try (BufferedReader reader = lines(process.getErrorStream())) {
            for (String line = reader.readLine(); line != null; line = reader.readLine()) {
                Matcher parts = LOG_LINE.matcher(line);
                if (!parts.matches()) {
                    LOG.error(line); // A traceback, or an error in the arguments.
                } else if (parts.group(3).equals(GAUGE_LOGGER)) {
                    String[] words = parts.group(2).split(" ");
                    gauges.set(words[0], words[1], words[2]);
                } else {
                    siteLog.write(parts.group(3), parts.group(4), parts.group(1), parts.group(2));
                }
            }
        } finally {
            logEnded.countDown();
        }
    }
}
