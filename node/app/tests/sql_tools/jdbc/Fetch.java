import java.sql.*;

/** Reads 80 MB with a fetch size, and changes the rows meanwhile. */
public class Fetch {
    public static void main(String[] arguments) throws SQLException {
        var env = System.getenv();
        var url = "jdbc:postgresql://%s:%s/%s".formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE"));
        try (var connection = DriverManager.getConnection(url, env.get("PGUSER"), env.get("PGPASSWORD"))) {
            connection.createStatement().execute("CREATE TABLE jdbc_pages (id int PRIMARY KEY, visits int)");
            connection.setAutoCommit(false);
            var insert = connection.prepareStatement("INSERT INTO jdbc_pages VALUES (?, 0)");
            for (int id = 1; id <= 80; id++) {
                insert.setInt(1, id);
                insert.addBatch();
            }
            insert.executeBatch();
            connection.commit();

            var select = connection.prepareStatement("SELECT id, visits, repeat('x', 1000000) FROM jdbc_pages");
            var update = connection.prepareStatement("UPDATE jdbc_pages SET visits = visits + 1 WHERE id = ?");
            select.setFetchSize(7);
            long ids = 0, visits = 0, letters = 0;
            try (var rows = select.executeQuery()) {
                while (rows.next()) {
                    ids += rows.getInt(1);
                    visits += rows.getInt(2);
                    letters += rows.getString(3).length();
                    update.setInt(1, 81 - rows.getInt(1));
                    update.executeUpdate();
                }
            }
            connection.commit();
            System.out.println(ids + " " + visits + " " + letters);

            var sum = connection.createStatement().executeQuery("SELECT sum(visits), current_setting('application_name') FROM jdbc_pages");
            sum.next();
            System.out.println(sum.getLong(1) + " " + sum.getString(2));
        }
    }
}
