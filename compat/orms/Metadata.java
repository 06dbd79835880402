import java.sql.*;
import java.util.*;

/** Reads and prints every list of pgjdbc's DatabaseMetaData, by which DBeaver, Hibernate and Metabase learn a schema. */
public class Metadata {
    public static void main(String[] arguments) throws Exception {
        Connection connection = DriverManager.getConnection("jdbc:postgresql://127.0.0.1:" + System.getenv("PGPORT") + "/isochrone?user=root");
        connection.createStatement().execute("CREATE TYPE mood AS ENUM ('glad'); CREATE TABLE person (id serial PRIMARY KEY,"
            + " mail varchar(9) UNIQUE, boss int REFERENCES person, moods mood[], pay numeric(8, 2) DEFAULT 0);"
            + " CREATE FUNCTION person(a int, OUT b text) LANGUAGE sql AS 'SELECT a::text'");
        DatabaseMetaData meta = connection.getMetaData();
        meta.getSQLKeywords();
        var expected = Map.of("getColumns", 5, "getPrimaryKeys", 1, "getImportedKeys", 1, "getIndexInfo", 2, "getFunctions", 1);
        for (var method : DatabaseMetaData.class.getMethods()) {
            if (method.getReturnType() != ResultSet.class) continue;
            // Most take a catalog, a schema and a table first.
            Class<?>[] types = method.getParameterTypes();
            Object[] values = Arrays.copyOf(new Object[] {null, "public", "person"}, types.length);
            for (int n = 0; n < types.length; n++) {
                if (types[n].isPrimitive()) values[n] = types[n] == int.class ? (Object) 0 : (Object) false;
            }
            try (ResultSet rows = (ResultSet) method.invoke(meta, values)) {
                int count = 0;
                for (; rows.next(); count++) {
                    StringJoiner line = new StringJoiner("|").add(method.getName());
                    for (int n = 1; n <= rows.getMetaData().getColumnCount(); n++) line.add(rows.getString(n));
                    System.out.println(line);
                }
                if (count != expected.getOrDefault(method.getName(), count)) throw new AssertionError(method);
            } catch (java.lang.reflect.InvocationTargetException e) {
                if (!(e.getCause() instanceof SQLFeatureNotSupportedException)) throw e;
            }
        }
        if (!connection.prepareStatement("SELECT * FROM person").getMetaData().isAutoIncrement(1)) throw new AssertionError();
    }
}
