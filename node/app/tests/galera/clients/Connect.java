import java.sql.DriverManager;

/** The argument is the value jdbc-uri of a Secret. */
public class Connect {
    public static void main(String[] arguments) throws Exception {
        try (var connection = DriverManager.getConnection(arguments[0])) {
            var row = connection.createStatement().executeQuery("SELECT CURRENT_USER(), DATABASE()");
            row.next();
            System.out.println(row.getString(1) + " " + row.getString(2));
        }
    }
}
