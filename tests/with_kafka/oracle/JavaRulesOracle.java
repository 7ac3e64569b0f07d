import com.fasterxml.jackson.core.json.JsonWriteFeature;
import com.fasterxml.jackson.databind.json.JsonMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.HexFormat;
import java.util.Map;
import java.util.Properties;
import java.util.regex.Pattern;
import kafka.server.TopicConfigHandler;
import kafka.zk.ConfigEntityZNode;
import org.apache.kafka.common.utils.Sanitizer;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.zookeeper.common.PathUtils;
import scala.Option;

/** Each input line is a JSON list of a rule's name and its texts. Each output line is the result, or null for an exception. */
public class JavaRulesOracle {
    public static void main(String[] arguments) throws Exception {
        var json = JsonMapper.builder().enable(JsonWriteFeature.ESCAPE_NON_ASCII).build();
        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (var out = new PrintWriter(System.out)) {
            for (String line; (line = lines.readLine()) != null; ) {
                String[] words = json.readValue(line, String[].class);
                Object result;
                try {
                    result = apply(words[0], words[1], words[words.length - 1]);
                } catch (Exception rejection) {
                    result = null;
                }
                out.println(json.writeValueAsString(result));
            }
        }
    }

    static Object apply(String rule, String first, String text) throws Exception {
        switch (rule) {
            case "trim": return text.trim();
            case "split": return text.split(Pattern.quote(first));
            case "length": return text.length();
            case "equalsIgnoreCase": return text.equalsIgnoreCase(first);
            case "parseInt": return Integer.parseInt(text);
            case "parseLong": return Long.parseLong(text);
            case "parseDouble": return Double.doubleToLongBits(Double.parseDouble(text));
            case "toInt": return (int) Double.parseDouble(text);
            case "toLong": return (long) Double.parseDouble(text);
            case "base64": return HexFormat.of().formatHex(Base64.getDecoder().decode(text));
            case "sanitize": return Sanitizer.sanitize(text);
            case "desanitize": return Sanitizer.desanitize(text);
            case "address": return HexFormat.of().formatHex(InetAddress.getByName(text).getAddress());
            case "config znode": return ConfigEntityZNode.decode(HexFormat.of().parseHex(text));
            case "path":
                PathUtils.validatePath(text);
                return true;
            case "topic config":
                LogConfig.validate(Map.of(), properties(first, text), Map.of(), false, false);
                return true;
            case "topic config at a broker's start":
                LogConfig.fromProps(Map.of(), properties(first, text));
                if (first.endsWith(".throttled.replicas")) {
                    new TopicConfigHandler(null, null, null, Option.empty()).parseThrottledPartitions(properties(first, text), 1, first);
                }
                return true;
            default: throw new AssertionError(rule);
        }
    }

    static Properties properties(String key, String value) {
        var properties = new Properties();
        properties.put(key, value);
        return properties;
    }
}
