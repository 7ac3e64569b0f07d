package pykraft.suite;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.zip.CRC32C;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.server.common.MetadataVersion;

/** Changes what a test has formatted, where it counts on what only a controller in its own process can know. */
public final class Bootstrap {
    private static final String CHECKPOINT = "__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";

    /** Places in a record batch: its length counts from the leader epoch on, its checksum from the attributes on. */
    private static final int LENGTH = 8;
    private static final int LEADER_EPOCH = 12;
    private static final int CRC = 17;
    private static final int ATTRIBUTES = 21;

    private Bootstrap() { }

    /**
     * Writes this level over a higher one in a data directory; voters, passwords and other features stay as they are.
     * The tests of 4.4 use a level that no release has. Earlier ones have theirs in another file, which is left alone.
     */
    public static void lower(Path directory, MetadataVersion level) {
        try {
            Path file = directory.resolve(CHECKPOINT);
            byte[] bytes = Files.exists(file) ? Files.readAllBytes(file) : new byte[0];
            ByteBuffer batches = ByteBuffer.wrap(bytes);
            int name = new String(bytes, StandardCharsets.ISO_8859_1).indexOf(MetadataVersion.FEATURE_NAME);
            int place = name + MetadataVersion.FEATURE_NAME.length();
            if (name < 0 || batches.getShort(place) <= level.featureLevel()) {
                return;
            }
            batches.putShort(place, level.featureLevel());
            for (int start = 0, end; start < bytes.length; start = end) {
                end = start + LEADER_EPOCH + batches.getInt(start + LENGTH);
                CRC32C crc = new CRC32C();
                crc.update(bytes, start + ATTRIBUTES, end - start - ATTRIBUTES);
                batches.putInt(start + CRC, (int) crc.getValue());
            }
            Files.write(file, bytes);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Tests format a directory with any id, and give the controller another one in memory, by which they know it. */
    public static void setDirectoryId(Path directory, Uuid id) {
        try {
            Path file = directory.resolve("meta.properties");
            if (Files.exists(file)) {
                Files.writeString(file, Files.readString(file).replaceFirst("(?m)^directory\\.id=.*$", "directory.id=" + id));
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
