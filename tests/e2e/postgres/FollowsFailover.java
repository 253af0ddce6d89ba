import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

/** A session by AWS's driver for Java: tells its instance, and the next one after a line of input. */
public class FollowsFailover {
  private static final String FAILED_OVER = "08S02";

  private static void tellInstance(Statement statement) throws SQLException {
    try (ResultSet row = statement.executeQuery("select aurora_db_instance_identifier()")) {
      row.next();
      System.out.println(row.getString(1));
    }
  }

  public static void main(String[] arguments) throws Exception {
    Class.forName("software.amazon.jdbc.Driver");
    try (Connection session = DriverManager.getConnection(arguments[0])) {
      tellInstance(session.createStatement());
      System.in.read();
      try {
        session.createStatement().execute("select 1");
        throw new IllegalStateException("the session did not notice the failover");
      } catch (SQLException e) {
        if (!FAILED_OVER.equals(e.getSQLState())) throw e;
      }
      Statement statement = session.createStatement();
      statement.execute("create temp table writable ()");
      tellInstance(statement);
    }
    System.exit(0); // its monitors go on
  }
}
