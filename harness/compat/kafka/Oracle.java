// Runs Debezium's connector for PostgreSQL with its default settings, for debezium.py.
//
//     java -cp JARS Oracle.java PORT DATABASE WITH_SCHEMA FILE
//
// Each event is a line of JSON in FILE. Keys, values and headers are strings there, as Debezium wrote them.

import com.fasterxml.jackson.databind.ObjectMapper;
import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import io.debezium.engine.format.KeyValueHeaderChangeEventFormat;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Properties;

public class Oracle {
    private static final ObjectMapper JSON = new ObjectMapper();

    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.put("name", "oracle");
        settings.put("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        settings.put("offset.storage", "org.apache.kafka.connect.storage.MemoryOffsetBackingStore");
        settings.put("plugin.name", "pgoutput");
        settings.put("topic.prefix", "srv");
        settings.put("database.hostname", "127.0.0.1");
        settings.put("database.port", arguments[0]);
        settings.put("database.user", "root");
        settings.put("database.dbname", arguments[1]);
        settings.put("slot.name", arguments[1]);
        settings.put("key.converter.schemas.enable", arguments[2]);
        settings.put("value.converter.schemas.enable", arguments[2]);
        settings.put("header.converter.schemas.enable", "false");
        // Unlike by default, TRUNCATE is not skipped, and a NULL does not become its column's default.
        settings.put("skipped.operations", "none");
        settings.put("value.converter.replace.null.with.default", "false");

        var out = new PrintStream(arguments[3], StandardCharsets.UTF_8);
        DebeziumEngine.create(KeyValueHeaderChangeEventFormat.of(Json.class, Json.class, Json.class))
                .using(settings)
                .notifying(event -> out.println(line(event)))
                .using((success, message, error) -> {
                    System.err.println(message);
                    System.exit(1);
                })
                .build()
                .run();
    }

    private static String line(ChangeEvent<String, String> event) {
        var line = JSON.createObjectNode();
        line.put("topic", event.destination()).put("key", event.key()).put("value", event.value());
        var headers = line.putObject("headers");
        event.<String>headers().forEach(header -> headers.put(header.getKey(), header.getValue()));
        return line.toString();
    }
}
