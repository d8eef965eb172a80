import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.RecordChangeEvent;
import io.debezium.engine.format.ChangeEventFormat;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Properties;
import java.util.function.Consumer;
import org.apache.kafka.connect.source.SourceRecord;

/**
 * Runs Debezium until standard input ends. Its arguments are a properties file, and either
 * "count N" or the name of a class that takes the records.
 */
public class Engine implements DebeziumEngine.ChangeConsumer<RecordChangeEvent<SourceRecord>> {
    private final Consumer<SourceRecord> consumer;

    Engine(Consumer<SourceRecord> consumer) {
        this.consumer = consumer;
    }

    @SuppressWarnings("unchecked")
    public static void main(String[] args) throws Exception {
        var properties = new Properties();
        properties.load(Files.newBufferedReader(Path.of(args[0])));
        Consumer<SourceRecord> consumer = args[1].equals("count")
            ? new Counter(Long.parseLong(args[2]))
            : (Consumer<SourceRecord>) Class.forName(args[1]).getConstructor().newInstance();
        new Thread(Engine::haltAtEndOfInput).start();
        try {
            DebeziumEngine.create(ChangeEventFormat.of(Connect.class))
                .using(properties).notifying(new Engine(consumer)).build().run();
        } catch (Throwable error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(1);
    }

    private static void haltAtEndOfInput() {
        try {
            System.in.readAllBytes();
        } catch (IOException error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }

    @Override
    public void handleBatch(
        List<RecordChangeEvent<SourceRecord>> events,
        DebeziumEngine.RecordCommitter<RecordChangeEvent<SourceRecord>> committer
    ) throws InterruptedException {
        for (var event : events) {
            consumer.accept(event.record());
            // Debezium would lose the insert of a changed key if it restarted from its delete.
            if (event.record().headers().lastWithName("__debezium.newkey") == null
                && event.record().value() != null) committer.markProcessed(event);
        }
        committer.markBatchFinished();
    }

    /** Prints the seconds from the start, and from the first change, to the last change. */
    static class Counter implements Consumer<SourceRecord> {
        private final long wanted, started = System.nanoTime();
        private long seen, first;

        Counter(long wanted) {
            this.wanted = wanted;
        }

        @Override
        public void accept(SourceRecord record) {
            if (record.value() == null || record.valueSchema().field("op") == null) return;
            if (++seen == 1) first = System.nanoTime();
            if (seen == wanted) {
                long now = System.nanoTime();
                System.out.println("[" + (now - started) / 1e9 + "," + (now - first) / 1e9 + "]");
            }
        }
    }
}
