import java.sql.*;
import java.time.OffsetDateTime;
import java.util.*;

/** Prints the tables, the columns of history.readings, and the rows of a query with a time and a key as parameters. */
public class Rows {
    public static void main(String[] arguments) throws Exception {
        try (Connection connection = DriverManager.getConnection(arguments[0], "viewer", arguments[1])) {
            DatabaseMetaData catalog = connection.getMetaData();
            for (ResultSet rows = catalog.getTables(null, "%", "%", new String[] {"TABLE"}); rows.next(); )
                System.out.println(rows.getString("TABLE_SCHEM") + "." + rows.getString("TABLE_NAME"));
            for (ResultSet rows = catalog.getColumns(null, "history", "readings", "%"); rows.next(); )
                System.out.println(rows.getString("COLUMN_NAME") + " " + rows.getString("TYPE_NAME"));
            if (!catalog.getSchemas().next() || catalog.getPrimaryKeys(null, "history", "readings").next())
                throw new AssertionError("schemas or keys");
            if (!catalog.getCatalogs().next() || !catalog.getTypeInfo().next() || catalog.getSQLKeywords().isEmpty())
                throw new AssertionError("databases, types or keywords");
            if (catalog.getImportedKeys(null, "history", "readings").next()
                || catalog.getIndexInfo(null, "history", "readings", false, true).next())
                throw new AssertionError("foreign keys or indexes");
            if (!catalog.getColumns(null, "platform", "current\\_values", "%").next())
                throw new AssertionError("an escaped pattern");
            ResultSetMetaData columns = connection.createStatement().executeQuery("select time from readings").getMetaData();
            System.out.println("result " + columns.getColumnTypeName(1) + " " + columns.isAutoIncrement(1));
            connection.setAutoCommit(false);
            PreparedStatement statement = connection.prepareStatement(arguments[2]);
            statement.setFetchSize(7);
            List<String> lines = new ArrayList<>();
            for (int run = 0; run < 7; run++) {  // from the sixth on, results are binary
                lines.clear();
                statement.setTimestamp(1, Timestamp.from(OffsetDateTime.parse(arguments[3]).toInstant()));
                statement.setString(2, arguments[4]);
                for (ResultSet rows = statement.executeQuery(); rows.next(); )
                    lines.add(rows.getTimestamp(1).getTime() / 1000 + "|" + rows.getString(2) + "|" + rows.getDouble(3)
                        + "|" + rows.getLong(4) + "|" + rows.getBoolean(5) + "|" + Objects.toString(rows.getString(6), ""));
            }
            connection.commit();
            lines.forEach(System.out::println);
        }
    }
}
