import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.URIParameter;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.NameCallback;
import javax.security.auth.callback.PasswordCallback;
import javax.security.auth.login.AppConfigurationEntry;
import javax.security.auth.login.Configuration;
import javax.security.sasl.SaslClient;
import javax.security.sasl.SaslServer;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.security.JaasContext;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.internals.OAuthBearerSaslServer;
import org.apache.kafka.common.security.scram.ScramCredential;
import org.apache.kafka.common.security.scram.ScramCredentialCallback;
import org.apache.kafka.common.security.scram.internals.ScramFormatter;
import org.apache.kafka.common.security.scram.internals.ScramMechanism;
import org.apache.kafka.common.security.scram.internals.ScramSaslClient;
import org.apache.kafka.common.security.scram.internals.ScramSaslServer;
import org.apache.kafka.common.security.ssl.DefaultSslEngineFactory;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;

/** Each line is a command and its arguments; the response is "ok" and results, or "rejected". Values are UTF-8 in hex. */
public class SecurityOracle {
    static final HexFormat HEX = HexFormat.of();
    static SaslServer server;
    static SaslClient client;

    public static void main(String[] args) throws Exception {
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            List<String> words = Arrays.stream(line.split(" ", -1)).map(word -> text(HEX.parseHex(word))).toList();
            StringBuilder out = new StringBuilder("ok");
            try {
                for (String result : run(words.get(0), words.subList(1, words.size())))
                    out.append(' ').append(HEX.formatHex(bytes(result)));
            } catch (Exception e) {
                out = new StringBuilder("rejected");
            }
            System.out.println(out);
        }
    }

    static List<String> run(String command, List<String> a) throws Exception {
        List<String> out = new ArrayList<>();
        switch (command) {
            case "settings" -> out.addAll(kafka.server.KafkaConfig.configDef().names());
            case "line" -> {
                Map<String, ?> configs = Map.of("sasl.jaas.config", new Password(a.get(0)));
                describe(JaasContext.loadClientContext(configs).configurationEntries(), out);
            }
            case "file" -> {
                Configuration file = Configuration.getInstance("JavaLoginConfig", new URIParameter(Path.of(a.get(0)).toUri()));
                for (String section : a.subList(1, a.size())) {
                    AppConfigurationEntry[] entries = file.getAppConfigurationEntry(section);
                    out.add(section);
                    describe(entries == null ? List.of() : List.of(entries), out);
                }
            }
            case "find" -> {
                Pattern pattern = Pattern.compile(a.get(0));
                for (String input : a.subList(1, a.size())) {
                    out.add(String.valueOf(pattern.matcher(input).matches()));
                    for (Matcher found = pattern.matcher(input); found.find(); )
                        for (int group = 0; group <= found.groupCount(); group++) out.add(String.valueOf(found.group(group)));
                }
            }
            case "map" -> out.add(SslPrincipalMapper.fromRules(a.get(0)).getName(a.get(1)));
            case "kerberos" -> out.add(KerberosShortNamer.fromUnparsedRules(a.get(1), a.subList(2, a.size()))
                .shortName(KerberosName.parse(a.get(0))));
            case "stores" -> stores(a, out);
            case "bearer" -> {
                Map<String, ?> configs = new AbstractConfig(kafka.server.KafkaConfig.configDef(), pairs(a), false)
                    .valuesWithPrefixOverride("listener.name.controller.");
                OAuthBearerValidatorCallbackHandler handler = new OAuthBearerValidatorCallbackHandler();
                handler.configure(configs, "OAUTHBEARER", List.of(new AppConfigurationEntry(
                    "module", AppConfigurationEntry.LoginModuleControlFlag.REQUIRED, Map.of())));
                server = new OAuthBearerSaslServer(handler);
            }
            case "scram" -> scram(ScramMechanism.forMechanismName(a.get(0)), a.get(1), a.get(2), bytes(a.get(3)));
            case "server" -> {
                out.add(text(server.evaluateResponse(bytes(a.get(0)))));
                if (server.isComplete()) out.add(server.getAuthorizationID());
            }
            case "principal" -> {
                if (server.evaluateResponse(bytes(a.get(0))).length > 0) throw new SecurityException();
                out.add(server.getAuthorizationID());
            }
            case "client" -> {
                byte[] message = client.evaluateChallenge(bytes(a.get(0)));
                if (message != null) out.add(text(message));
            }
            default -> throw new Error(command);
        }
        return out;
    }

    static void describe(List<AppConfigurationEntry> entries, List<String> out) {
        for (AppConfigurationEntry entry : entries) {
            out.add(entry.getLoginModuleName());
            entry.getOptions().keySet().stream().filter(key -> key != null)
                .map(key -> HEX.formatHex(bytes(key + "=" + entry.getOptions().get(key)))).sorted().forEach(out::add);
        }
    }

    /** The chain of the key, then "trusted" and the trusted certificates. */
    static void stores(List<String> settings, List<String> out) throws Exception {
        DefaultSslEngineFactory factory = new DefaultSslEngineFactory();
        factory.configure(new ConfigDef().withClientSslSupport().parse(pairs(settings)));
        KeyStore keys = factory.keystore();
        for (String alias : Collections.list(keys.aliases()))
            if (keys.isKeyEntry(alias))
                for (var certificate : keys.getCertificateChain(alias)) out.add(HEX.formatHex(certificate.getEncoded()));
        out.add("trusted");
        TrustManagerFactory trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(factory.truststore());
        List<String> trusted = new ArrayList<>();
        for (X509Certificate each : ((X509TrustManager) trust.getTrustManagers()[0]).getAcceptedIssuers())
            trusted.add(HEX.formatHex(each.getEncoded()));
        trusted.stream().sorted().forEach(out::add);
    }

    static void scram(ScramMechanism mechanism, String user, String password, byte[] salt) throws Exception {
        ScramFormatter formatter = new ScramFormatter(mechanism);
        ScramCredential credential = formatter.generateCredential(salt, formatter.saltedPassword(password, salt, 4096), 4096);
        server = new ScramSaslServer(mechanism, Map.of(), callbacks -> {
            if (((NameCallback) callbacks[0]).getDefaultName().equals(user))
                ((ScramCredentialCallback) callbacks[1]).scramCredential(credential);
        });
        client = new ScramSaslClient(mechanism, callbacks -> {
            for (Callback each : callbacks) {
                if (each instanceof NameCallback name) name.setName(user);
                if (each instanceof PasswordCallback secret) secret.setPassword(password.toCharArray());
            }
        });
    }

    static Map<String, String> pairs(List<String> words) {
        Map<String, String> map = new HashMap<>();
        for (int i = 0; i < words.size(); i += 2) map.put(words.get(i), words.get(i + 1));
        return map;
    }

    static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }

    static String text(byte[] bytes) {
        return new String(bytes, StandardCharsets.UTF_8);
    }
}
