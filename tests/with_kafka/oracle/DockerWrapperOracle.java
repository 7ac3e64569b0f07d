import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.Properties;
import java.util.StringJoiner;
import kafka.docker.KafkaDockerWrapper$;
import org.apache.kafka.common.utils.Utils;
import scala.Tuple2;
import scala.collection.immutable.Map;
import scala.collection.immutable.Map$;

/**
 * Prints the settings that Kafka reads after the image apache/kafka has written its server.properties. A line of stdin
 * is one environment, a line of stdout its settings; both are words NAME=VALUE, with each half in hex of UTF-8.
 * The argument is a directory with the subdirectory "mounted".
 */
public class DockerWrapperOracle {
    public static void main(String[] arguments) throws Exception {
        Path folder = Path.of(arguments[0]);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            Map<String, String> environment = Map$.MODULE$.empty();
            for (String word : line.split(" ")) {
                String[] halves = word.split("=", -1);
                environment = environment.$plus(new Tuple2<>(text(halves[0]), text(halves[1])));
            }
            Path written = folder.resolve("server.properties");
            Files.deleteIfExists(written);
            KafkaDockerWrapper$.MODULE$.prepareServerConfigs(folder, folder.resolve("mounted"), folder, environment);
            Properties settings = Utils.loadProps(written.toString());
            StringJoiner words = new StringJoiner(" ");
            settings.forEach((key, value) -> words.add(hex((String) key) + "=" + hex((String) value)));
            System.out.println(words);
        }
    }

    static String text(String hex) {
        return new String(HexFormat.of().parseHex(hex), StandardCharsets.UTF_8);
    }

    static String hex(String text) {
        return HexFormat.of().formatHex(text.getBytes(StandardCharsets.UTF_8));
    }
}
