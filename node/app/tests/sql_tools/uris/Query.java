import java.sql.*;

public class Query {
    public static void main(String[] arguments) throws SQLException {
        try (var connection = DriverManager.getConnection(arguments[0])) {
            var rows = connection.createStatement().executeQuery(arguments[1]);
            rows.next();
            System.out.println(rows.getString(1));
        }
    }
}
