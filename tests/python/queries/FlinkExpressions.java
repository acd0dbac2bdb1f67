import java.io.PrintWriter;
import java.lang.reflect.Proxy;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import org.apache.calcite.rel.core.Project;
import org.apache.flink.api.common.functions.DefaultOpenContext;
import org.apache.flink.api.common.functions.RichFlatMapFunction;
import org.apache.flink.api.common.functions.RuntimeContext;
import org.apache.flink.api.common.functions.util.ListCollector;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.formats.common.TimestampFormat;
import org.apache.flink.formats.json.JsonFormatOptions.MapNullKeyMode;
import org.apache.flink.formats.json.JsonParserRowDataDeserializationSchema;
import org.apache.flink.formats.json.JsonRowDataSerializationSchema;
import org.apache.flink.table.api.Table;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.table.data.GenericRowData;
import org.apache.flink.table.data.RowData;
import org.apache.flink.table.planner.codegen.CalcCodeGenerator$;
import org.apache.flink.table.planner.functions.sql.FlinkSqlOperatorTable;
import org.apache.flink.table.planner.operations.PlannerQueryOperation;
import org.apache.flink.table.runtime.typeutils.InternalTypeInfo;
import org.apache.flink.table.types.logical.RowType;
import scala.Option;
import scala.collection.JavaConverters;

/**
 * Runs the code that Flink generates for expressions, without a job, so that an error affects only
 * one value: FlinkExpressions INPUT OUTPUT.
 *
 * <p>Fields are separated by tabs. The input has the columns of the table t, then on each line a
 * SELECT and rows as JSON. The output has the names of all functions, then for each SELECT its type
 * and results. A refused SELECT has an empty line, and a failed row an empty field.
 */
public class FlinkExpressions {
  private static final ClassLoader LOADER = FlinkExpressions.class.getClassLoader();
  private static final TableEnvironment FLINK =
      TableEnvironment.create(Configuration.fromMap(Map.of("table.local-time-zone", "UTC")));

  public static void main(String[] arguments) throws Exception {
    List<String> lines = Files.readAllLines(Path.of(arguments[0]));
    FLINK.executeSql("CREATE TABLE t (" + lines.get(0) + ") WITH ('connector' = 'datagen')");
    RowType input = type(FLINK.from("t"));
    try (PrintWriter out = new PrintWriter(arguments[1], StandardCharsets.UTF_8)) {
      TreeSet<String> names = new TreeSet<>(List.of(FLINK.listFunctions()));
      FlinkSqlOperatorTable.instance(false).getOperatorList().forEach(it -> names.add(it.getName()));
      out.println(String.join("\t", names));
      for (String line : lines.subList(1, lines.size())) {
        List<String> fields = List.of(line.split("\t"));
        try {
          out.println(evaluate(input, fields.get(0), fields.subList(1, fields.size())));
        } catch (Exception | AssertionError refusal) {
          System.err.println(fields.get(0) + ": " + refusal.toString().lines().findFirst().get());
          out.println();
        }
      }
    }
  }

  private static RowType type(Table table) {
    return (RowType) table.getResolvedSchema().toPhysicalRowDataType().getLogicalType();
  }

  private static String evaluate(RowType input, String select, List<String> rows) throws Exception {
    Table table = FLINK.sqlQuery(select);
    StringBuilder line = new StringBuilder(type(table).getTypeAt(0).copy(true).asSummaryString());
    if (rows.isEmpty()) {
      // Generates the operators, which refuses more than validation does.
      table.explain();
      return line.toString();
    }
    var function = compile(input, table);
    var reader = new JsonParserRowDataDeserializationSchema(
        input, InternalTypeInfo.of(input), false, false, TimestampFormat.SQL);
    var writer = new JsonRowDataSerializationSchema(
        type(table), TimestampFormat.SQL, MapNullKeyMode.FAIL, "", true, false);
    reader.open(null);
    writer.open(null);
    for (String row : rows) {
      RowData values = reader.deserialize(row.getBytes(StandardCharsets.UTF_8));
      line.append('\t');
      try {
        List<RowData> results = new ArrayList<>();
        function.flatMap(values, new ListCollector<>(results));
        line.append(new String(writer.serialize(results.get(0)), StandardCharsets.UTF_8));
      } catch (Exception | AssertionError failure) {
        // The field stays empty.
      }
    }
    return line.toString();
  }

  @SuppressWarnings("unchecked")
  private static RichFlatMapFunction<RowData, RowData> compile(RowType input, Table table)
      throws Exception {
    var project = (Project) ((PlannerQueryOperation) table.getQueryOperation()).getCalciteTree();
    var generated = CalcCodeGenerator$.MODULE$.generateFunction(
        input, "Expression", type(table), GenericRowData.class,
        JavaConverters.asScalaBuffer(project.getProjects()), Option.empty(), FLINK.getConfig(), LOADER);
    var function = (RichFlatMapFunction<RowData, RowData>) generated.newInstance(LOADER);
    function.setRuntimeContext((RuntimeContext) Proxy.newProxyInstance(
        LOADER, new Class<?>[] {RuntimeContext.class}, (self, method, values) ->
            switch (method.getName()) {
              case "getUserCodeClassLoader" -> LOADER;
              case "getGlobalJobParameters" -> Map.of();
              default -> null;
            }));
    function.open(DefaultOpenContext.INSTANCE);
    return function;
  }
}
