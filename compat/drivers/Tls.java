import java.sql.*;

/** For tls.py: pgjdbc verifies the server, logs in with SCRAM, and cancels a statement. */
class Tls {
    public static void main(String[] args) throws Exception {
        var url = "jdbc:postgresql://localhost:5433/postgres?sslmode=verify-full&sslrootcert=certs/ca.crt";
        var statement = DriverManager.getConnection(url, "scram_user", "password").createStatement();
        statement.setQueryTimeout(1);
        try {
            statement.execute("select pg_sleep(20)");
            throw new AssertionError("not cancelled");
        } catch (SQLException e) {
            if (!e.getSQLState().equals("57014")) throw e;
        }
    }
}
