import java.sql.*;
import org.flywaydb.core.Flyway;

/** Runs `clean migrate`. The first drops the extensions of the spec, and the second needs them at once. */
public class Clean {
    static final String URL = System.getenv("JDBC_URL");

    public static void main(String[] arguments) throws SQLException {
        var flyway = Flyway.configure().dataSource(URL, null, null).locations("filesystem:extensions").cleanDisabled(false).load();
        int migrations = 0;
        for (int round = 0; round < 3; round++) {
            flyway.clean();
            migrations += flyway.migrate().migrationsExecuted;
        }

        try (var connection = DriverManager.getConnection(URL)) {
            var rows = connection.createStatement().executeQuery("SELECT count(position), count(DISTINCT name) FROM place");
            rows.next();
            System.out.println("result: " + migrations + " " + rows.getInt(1) + " " + rows.getInt(2));
        }
    }
}
