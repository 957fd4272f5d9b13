import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import java.io.StringReader;
import java.util.Properties;
import org.apache.kafka.connect.data.Struct;

/** Prints the operation and the key of each row that Debezium delivers from the address in MEMBER. */
public class Consumer {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.load(new StringReader("""
            name=shop
            topic.prefix=shop
            connector.class=io.debezium.connector.mysql.MySqlConnector
            connector.adapter=mariadb
            database.protocol=jdbc:mariadb
            database.jdbc.driver=org.mariadb.jdbc.Driver
            database.ssl.mode=disabled
            offset.storage.file.filename=offsets
            offset.flush.interval.ms=0
            schema.history.internal=io.debezium.storage.file.history.FileSchemaHistory
            schema.history.internal.file.filename=schemas
            include.schema.changes=false
            database.user=cdc
            database.password=old
            database.server.id=77
            database.include.list=shop
            snapshot.locking.mode=none
            """));
        settings.setProperty("database.hostname", System.getenv("MEMBER"));
        DebeziumEngine.create(Connect.class).using(settings).notifying(event -> {
            var change = (Struct) event.value().value();
            System.out.println(change.get("op") + " row " + change.getStruct("after").get("id"));
        }).build().run();
        System.exit(1);
    }
}
