package pykraft.suite;

import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.util.Collections;
import java.util.Properties;

/** Kafka's tests make stores in Java's own format, which pykraft does not read: it gets copies, as from an operator. */
final class KeyStores {
    private static final String TYPE = "PKCS12";

    private KeyStores() { }

    /** Makes the settings name a copy in place of each such store. */
    static void convert(Properties settings) throws IOException {
        for (String key : settings.stringPropertyNames()) {
            if (key.endsWith("store.type") && settings.getProperty(key).equals("JKS")) {
                String store = key.replaceFirst("type$", "");
                String location = settings.getProperty(store + "location");
                String password = settings.getProperty(store + "password");
                if (location != null && password != null) {
                    settings.setProperty(store + "location", copy(location, password.toCharArray()));
                    settings.setProperty(key, TYPE);
                }
            }
        }
    }

    private static String copy(String location, char[] password) throws IOException {
        File copy = File.createTempFile("store", ".p12");
        try (OutputStream output = new FileOutputStream(copy)) {
            KeyStore before = KeyStore.getInstance(new File(location), password);
            KeyStore after = KeyStore.getInstance(TYPE);
            after.load(null, null);
            for (String alias : Collections.list(before.aliases())) {
                if (before.isKeyEntry(alias)) {
                    after.setKeyEntry(alias, before.getKey(alias, password), password, before.getCertificateChain(alias));
                } else {
                    after.setCertificateEntry(alias, before.getCertificate(alias));
                }
            }
            after.store(output, password);
        } catch (GeneralSecurityException error) {
            throw new IllegalStateException(error);
        }
        return copy.getPath();
    }
}
