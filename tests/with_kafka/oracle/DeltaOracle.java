import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.MetadataRecordSerde;

/**
 * Replays histories with Kafka's MetadataDelta. An input line is a JSON list of deltas, each a list of records in base64.
 * An output line has the topic configs and the SCRAM users of the resulting image.
 */
public class DeltaOracle {
    public static void main(String[] args) throws Exception {
        ObjectMapper json = new ObjectMapper();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            MetadataImage image = MetadataImage.EMPTY;
            for (String[] records : json.readValue(line, String[][].class)) {
                MetadataDelta delta = new MetadataDelta(image);
                for (String record : records) {
                    byte[] bytes = Base64.getDecoder().decode(record);
                    ByteBufferAccessor input = new ByteBufferAccessor(ByteBuffer.wrap(bytes));
                    delta.replay(MetadataRecordSerde.INSTANCE.read(input, bytes.length).message());
                }
                image = delta.apply(MetadataProvenance.EMPTY);
            }
            Map<String, Object> configs = new HashMap<>(), users = new HashMap<>();
            image.configs().resourceData().forEach((resource, held) -> configs.put(resource.name(), held.toMap()));
            image.scram().mechanisms().forEach((mechanism, held) -> users.put(mechanism.mechanismName(), held.keySet()));
            System.out.write(json.writeValueAsBytes(Map.of("configs", configs, "users", users)));
            System.out.println();
        }
    }
}
