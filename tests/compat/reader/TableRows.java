import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.OffsetDateTime;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.expressions.Expressions;
import org.apache.iceberg.rest.RESTCatalog;
import org.apache.iceberg.util.ByteBuffers;

/** As table_rows.py, with Iceberg's Java reader. Usage: TableRows.java CATALOG STORE TOPIC [FROM_MS UNTIL_MS] */
public final class TableRows {
    private TableRows() {}

    public static void main(String[] arguments) throws IOException {
        String topic = arguments[2];
        var out = new StringBuilder();
        try (var catalog = new RESTCatalog()) {
            catalog.initialize("strandline", Map.of(
                "uri", arguments[0],
                "io-impl", "org.apache.iceberg.aws.s3.S3FileIO",
                "s3.endpoint", arguments[1],
                "s3.path-style-access", "true",
                "s3.access-key-id", System.getenv("AWS_ACCESS_KEY_ID"),
                "s3.secret-access-key", System.getenv("AWS_SECRET_ACCESS_KEY")));
            var scan = IcebergGenerics.read(catalog.loadTable(TableIdentifier.of("kafka", topic)));
            if (arguments.length > 3) {
                scan = scan.where(Expressions.greaterThanOrEqual("timestamp", Long.parseLong(arguments[3]) * 1000))
                    .where(Expressions.lessThan("timestamp", Long.parseLong(arguments[4]) * 1000));
            }
            try (var rows = scan.build()) {
                for (Record row : rows) {
                    out.append(topic + ":" + row.getField("partition") + ":" + row.getField("offset"));
                    out.append(" " + ((OffsetDateTime) row.getField("timestamp")).toInstant().toEpochMilli());
                    for (String column : List.of("key", "value", "value_bytes", "value_json")) {
                        out.append(field(row, column));
                    }
                    for (Object header : (List<?>) row.getField("headers")) {
                        out.append(field((Record) header, "key") + field((Record) header, "value"));
                    }
                    out.append('\n');
                }
            }
        }
        System.out.print(out);
    }

    private static String field(Record row, String column) {
        return switch (row.getField(column)) {
            case null -> " -";
            case String text -> " x" + HexFormat.of().formatHex(text.getBytes(StandardCharsets.UTF_8));
            case Object bytes -> " x" + HexFormat.of().formatHex(ByteBuffers.toByteArray((ByteBuffer) bytes));
        };
    }
}
