import jakarta.persistence.*;
import java.sql.*;
import java.util.*;
import org.hibernate.cfg.Configuration;

/** Hibernate creates, updates and validates a schema. Then every list of pgjdbc's DatabaseMetaData is read, and printed. */
public class Shop {
    @Entity(name = "Person")
    public static class Person {
        @Id @GeneratedValue Long id;
        @Version int version;
        @Column(unique = true) UUID token = UUID.randomUUID();
        @Enumerated(EnumType.STRING) java.time.DayOfWeek free;
        java.time.Instant made = java.time.Instant.now();
        @ManyToOne Person boss;
        @ElementCollection Set<String> tags = new HashSet<>(Set.of("a", "b"));
    }

    public static void main(String[] arguments) throws Exception {
        String url = "jdbc:postgresql://127.0.0.1:" + System.getenv("PGPORT") + "/isochrone?user=root";
        Thread.currentThread().setContextClassLoader(Shop.class.getClassLoader());
        int people = 0;
        for (String mode : List.of("create", "update", "validate")) {
            var settings = new Configuration().addAnnotatedClass(Person.class).setProperty("hibernate.connection.url", url)
                .setProperty("hibernate.hbm2ddl.auto", mode).setProperty("hibernate.hbm2ddl.halt_on_error", "true");
            try (var factory = settings.buildSessionFactory()) {
                factory.inTransaction(session -> session.persist(new Person()));
                var all = factory.fromTransaction(session -> session.createQuery("from Person p join fetch p.tags", Person.class).list());
                if (all.size() != ++people) throw new AssertionError(mode);
            }
        }
        try (Connection connection = DriverManager.getConnection(url)) {
            DatabaseMetaData meta = connection.getMetaData();
            meta.getSQLKeywords();
            for (var method : DatabaseMetaData.class.getMethods()) {
                if (method.getReturnType() != ResultSet.class) continue;
                // Most take a catalog, a schema and a table first.
                Class<?>[] types = method.getParameterTypes();
                Object[] values = Arrays.copyOf(new Object[] {null, "public", "person"}, types.length);
                for (int n = 0; n < types.length; n++) {
                    if (types[n].isPrimitive()) values[n] = types[n] == int.class ? (Object) 0 : (Object) false;
                }
                try (ResultSet rows = (ResultSet) method.invoke(meta, values)) {
                    while (rows.next()) {
                        StringJoiner line = new StringJoiner("|").add(method.getName());
                        for (int n = 1; n <= rows.getMetaData().getColumnCount(); n++) line.add(rows.getString(n));
                        System.out.println(line);
                    }
                } catch (java.lang.reflect.InvocationTargetException e) {
                    if (!(e.getCause() instanceof SQLFeatureNotSupportedException)) throw e;
                }
            }
        }
    }
}
