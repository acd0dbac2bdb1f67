import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.StatementSet;
import org.apache.flink.table.api.TableEnvironment;

/** Runs a script in an embedded Flink, with all INSERTs as one job: FlinkSql FILE [KEY=VALUE…]. */
public class FlinkSql {
  public static void main(String[] arguments) throws Exception {
    Configuration configuration = new Configuration();
    for (int i = 1; i < arguments.length; i++) {
      String[] setting = arguments[i].split("=", 2);
      configuration.setString(setting[0], setting[1]);
    }
    TableEnvironment environment = TableEnvironment.create(configuration);
    StatementSet inserts = environment.createStatementSet();
    for (String statement : Files.readString(Path.of(arguments[0])).split(";\n")) {
      if (statement.startsWith("INSERT")) {
        inserts.addInsertSql(statement);
      } else {
        environment.executeSql(statement);
      }
    }
    inserts.execute().await();
    System.exit(0);
  }
}
