import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HexFormat;
import javax.security.auth.x500.X500Principal;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;

/** For each line, a name in DER as hex and rules after a space: the name that Kafka's mapper makes, or "none". */
public class PrincipalOracle {
    public static void main(String[] args) throws Exception {
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
        StringBuilder out = new StringBuilder();
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            int space = line.indexOf(' ');
            String name = new X500Principal(HexFormat.of().parseHex(line.substring(0, space))).getName();
            try {
                out.append(SslPrincipalMapper.fromRules(line.substring(space + 1)).getName(name));
            } catch (java.io.IOException e) {
                out.append("none");
            } catch (RuntimeException e) {
                out.append("refused");
            }
            out.append('\n');
        }
        System.out.write(out.toString().getBytes("UTF-8"));
        System.out.flush();
    }
}
