import jakarta.persistence.*;
import java.util.*;
import org.hibernate.SessionFactory;
import org.hibernate.cfg.Configuration;

/** Two versions of an application. hbm2ddl creates the schema for the first, and changes it for the second. */
public class Shop {
    @Entity(name = "item")
    public static class FirstItem {
        @Id @GeneratedValue Long id;
        String name;
    }

    @Entity(name = "item")
    public static class Item {
        @Id @GeneratedValue Long id;
        String name;
        Integer price;
        @ManyToOne Brand brand;
    }

    @Entity(name = "brand")
    public static class Brand {
        @Id @GeneratedValue(strategy = GenerationType.IDENTITY) Long id;
        @Column(unique = true) String name;
    }

    static SessionFactory start(String schemaAction, Class<?>... entities) {
        var configuration = new Configuration()
            .setProperty("jakarta.persistence.jdbc.url", System.getenv("JDBC_URL"))
            .setProperty("hibernate.hbm2ddl.auto", schemaAction)
            // Otherwise Hibernate only logs DDL that fails.
            .setProperty("hibernate.hbm2ddl.halt_on_error", "true");
        Arrays.stream(entities).forEach(configuration::addAnnotatedClass);
        return configuration.buildSessionFactory();
    }

    public static void main(String[] arguments) {
        // Hibernate looks there for the classes of this source file.
        Thread.currentThread().setContextClassLoader(Shop.class.getClassLoader());

        try (var first = start("update", FirstItem.class)) {
            first.inTransaction(session -> {
                for (int number = 0; number < 60; number++) {
                    var item = new FirstItem();
                    item.name = "old " + number;
                    session.persist(item);
                }
            });
        }

        // Two instances take blocks of 50 IDs from one sequence.
        try (var one = start("update", Item.class, Brand.class); var other = start("validate", Item.class, Brand.class)) {
            var brand = new Brand();
            brand.name = "acme";
            one.inTransaction(session -> session.persist(brand));

            for (int number = 0; number < 120; number++) {
                var item = new Item();
                item.name = "new " + number;
                item.price = number;
                item.brand = brand;
                (number % 2 == 0 ? one : other).inTransaction(session -> session.persist(item));
            }

            other.inTransaction(session -> {
                session.createSelectionQuery("from item where price < 10", Item.class).list().forEach(item -> item.price += 1000);
                session.createMutationQuery("delete from item where name like 'old 1%'").executeUpdate();
            });

            var totals = "select count(distinct i.id), count(b.name), sum(i.price) from item i left join i.brand b";
            one.inTransaction(session ->
                System.out.println("result: " + Arrays.toString(session.createSelectionQuery(totals, Object[].class).getSingleResult())));
        }
    }
}
