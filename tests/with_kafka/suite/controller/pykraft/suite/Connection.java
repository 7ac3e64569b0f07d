package pykraft.suite;

import java.io.DataInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import org.apache.kafka.common.message.ApiMessageType;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.protocol.MessageUtil;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.ResponseHeader;

/** Sends one request to the controller and returns the body of its response. */
final class Connection {
    private static final int TIMEOUT_MS = 60_000;

    private Connection() { }

    static ApiMessage ask(int port, ApiMessage request) {
        ApiKeys api = ApiKeys.forId(request.apiKey());
        short version = api.latestVersion(false);
        RequestHeader header = new RequestHeader(api, version, "kafka-tests", 1);
        byte[] head = MessageUtil.toVersionPrefixedBytes(header.headerVersion(), header.data());
        byte[] body = MessageUtil.toVersionPrefixedBytes(version, request);
        ByteBuffer frame = ByteBuffer.allocate(Integer.BYTES + head.length + body.length - 2 * Short.BYTES);
        frame.putInt(frame.capacity() - Integer.BYTES)
            .put(head, Short.BYTES, head.length - Short.BYTES).put(body, Short.BYTES, body.length - Short.BYTES);
        try (Socket socket = new Socket("localhost", port)) {
            socket.setSoTimeout(TIMEOUT_MS);
            socket.getOutputStream().write(frame.array());
            DataInputStream input = new DataInputStream(socket.getInputStream());
            ByteBuffer answer = ByteBuffer.wrap(input.readNBytes(input.readInt()));
            ResponseHeader.parse(answer, api.responseHeaderVersion(version));
            ApiMessage response = ApiMessageType.fromApiKey(api.id).newResponse();
            response.read(new ByteBufferAccessor(answer), version);
            return response;
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
