import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.Reader;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.kohsuke.github.GHEventPayload;
import org.kohsuke.github.GitHub;

/** Serves org.kohsuke:github-api, which does not verify signatures. test_parsers.py describes the output. */
final class Receiver {
    public static void main(String[] args) throws IOException {
        var address = new InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("PORT")));
        var server = HttpServer.create(address, 0);
        server.createContext("/github-api", Receiver::handle);
        server.start();
    }

    private static void handle(HttpExchange exchange) throws IOException {
        try {
            var event = exchange.getRequestHeaders().getFirst("X-GitHub-Event");
            parse(event, new InputStreamReader(exchange.getRequestBody(), UTF_8));
            exchange.sendResponseHeaders(200, -1);
        } catch (IOException | RuntimeException error) {
            exchange.sendResponseHeaders(400, 0);
            exchange.getResponseBody().write(error.toString().getBytes(UTF_8));
        } finally {
            exchange.close();
        }
    }

    private static void parse(String event, Reader body) throws IOException {
        var github = GitHub.offline();
        switch (event) {
            case "push" -> {
                var push = github.parseEventPayload(body, GHEventPayload.Push.class);
                // The library parses URLs and times only when they are read.
                requireNonNull(push.getRepository().getHtmlUrl());
                requireNonNull(push.getRepository().getOwnerName());
                requireNonNull(push.getPusher().getName());
                push.getCommits().forEach(commit -> requireNonNull(commit.getTimestamp()));
                var head = push.getHeadCommit();
                append(event, push, push.getRef(), push.getHead(), head == null ? "" : head.getSha());
            }
            case "create" -> {
                var create = github.parseEventPayload(body, GHEventPayload.Create.class);
                append(event, create, create.getRefType(), create.getRef());
            }
            case "delete" -> {
                var delete = github.parseEventPayload(body, GHEventPayload.Delete.class);
                append(event, delete, delete.getRefType(), delete.getRef());
            }
            case "ping" -> github.parseEventPayload(body, GHEventPayload.Ping.class);
            default -> throw new IllegalArgumentException("unexpected event " + event);
        }
    }

    private static void append(String event, GHEventPayload payload, String... fields) throws IOException {
        var line = "%s %s %s%n".formatted(event, payload.getRepository().getFullName(), String.join(" ", fields));
        Files.writeString(Path.of(System.getenv("EVENTS")), line, StandardOpenOption.APPEND);
    }
}
