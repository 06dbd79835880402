import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import java.io.FileReader;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.connect.data.Struct;

/**
 * Runs Debezium's engine for debezium.py, and starts a new one whenever it ends.
 *
 * <p>Prints each batch as one line, and waits for an answer before it stores the batch's offset. The answer
 * "stop" then closes the engine. So a kill during the wait never tears the file of offsets.
 */
public class DebeziumConsumer {
    private static final Scanner ANSWERS = new Scanner(System.in);

    public static void main(String[] arguments) throws Exception {
        var properties = new Properties();
        properties.load(new FileReader(arguments[0]));
        while (true) {
            run(properties);
        }
    }

    private static void run(Properties properties) throws Exception {
        var stopped = new CompletableFuture<Boolean>(); // False if the engine has ended by itself.
        var engine = DebeziumEngine.create(Connect.class).using(properties).notifying((batch, committer) -> {
            if (stopped.isDone() || batch.isEmpty()) {
                return;
            }
            var line = new StringBuilder("batch");
            batch.forEach(event -> line.append(' ').append(describe((Struct) event.value().value())));
            System.out.println(line);
            var answer = ANSWERS.nextLine();
            for (var event : batch) {
                committer.markProcessed(event);
            }
            committer.markBatchFinished();
            if (answer.equals("stop")) {
                stopped.complete(true);
            }
        }).using((success, message, error) -> {
            if (stopped.complete(false)) {
                while (error != null && error.getCause() != null) {
                    error = error.getCause();
                }
                System.out.println(("failed " + (error == null ? message : error)).replace('\n', ' '));
            }
        }).build();
        var thread = new Thread(engine);
        thread.start();
        if (stopped.get()) {
            try {
                engine.close();
            } catch (IllegalStateException alreadyEnding) {
                alreadyEnding.printStackTrace();
            }
        }
        thread.join();
    }

    private static String describe(Struct change) {
        var op = change.getString("op");
        var row = change.getStruct(op.equals("d") ? "before" : "after");
        return row.get("txn") + "," + change.getStruct("source").get("table") + "," + op + "," + row.get("n");
    }
}
