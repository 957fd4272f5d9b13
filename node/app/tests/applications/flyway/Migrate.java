import java.sql.*;
import java.util.concurrent.CompletableFuture;
import org.flywaydb.core.Flyway;

/** Installs a schema. Then two instances of the next version start, and each migration must run once. */
public class Migrate {
    static final String URL = System.getenv("JDBC_URL");

    static int migrate(String... locations) {
        return Flyway.configure().dataSource(URL, null, null).locations(locations).load().migrate().migrationsExecuted;
    }

    public static void main(String[] arguments) throws SQLException {
        int installed = migrate("filesystem:install");

        var other = CompletableFuture.supplyAsync(() -> migrate("filesystem:install", "filesystem:later"));
        if (arguments[0].equals("one-at-a-time")) {
            other.join();
        }
        int later = migrate("filesystem:install", "filesystem:later") + other.join();

        try (var connection = DriverManager.getConnection(URL)) {
            connection.createStatement().execute("INSERT INTO account (id, owner, balance) VALUES (4, 'joe', 5)");
            var rows = connection.createStatement().executeQuery("SELECT count(*), sum(balance) FROM open_account");
            rows.next();
            System.out.println("result: " + installed + " " + later + " " + rows.getInt(1) + " " + rows.getInt(2));
        }
    }
}
