import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import java.io.StringReader;
import java.util.Properties;
import org.apache.kafka.connect.data.Struct;

/** Prints the key of each row that Debezium delivers. The argument is the router's port. */
public class Consumer {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.load(new StringReader("""
            name=store
            topic.prefix=store
            connector.class=io.debezium.connector.postgresql.PostgresConnector
            offset.storage.file.filename=offsets
            offset.flush.interval.ms=0
            heartbeat.interval.ms=100
            provide.transaction.metadata=true
            database.hostname=127.0.0.1
            database.user=cdc
            database.password=secret
            database.dbname=app
            schema.exclude.list=quartet
            plugin.name=pgoutput
            publication.name=changes
            """));
        settings.setProperty("database.port", arguments[0]);
        DebeziumEngine.create(Connect.class).using(settings)
            .notifying(event -> {
                if (event.value().topic().equals("store.public.data")) {
                    System.out.println("row " + ((Struct) event.value().key()).get("id"));
                }
            })
            .build().run();
    }
}
