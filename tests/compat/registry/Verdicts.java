import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.SchemaCompatibility.SchemaCompatibilityType;

/** Compares the registry's verdicts with those of Avro's library. The schemas of a pair differ in a few of their random choices. */
public final class Verdicts {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private static final List<String> PRIMITIVES = List.of("null", "boolean", "int", "long", "float", "double", "bytes", "string");
    /** Against the specification, the library may resolve `A` within `x.A` to an `A` without a namespace. So no name has both forms. */
    private static final List<String> NAMES = List.of("C", "D", "F", "x.A", "x.B", "y.A", "y.B", "x.E");
    private static final int READERS_PER_WRITER = 25;

    private final Set<String> defined = new HashSet<>();
    private final long seed;
    private final long variant;

    private Verdicts(long seed, long variant) {
        this.seed = seed;
        this.variant = variant;
    }

    /** Each choice depends on its place alone, so a variant keeps the rest of its schema. */
    private int choose(String place, int count) {
        Random own = new Random(new Random(seed * 31 + place.hashCode()).nextLong());
        Random other = new Random(new Random(variant).nextLong() ^ own.nextLong());
        return variant != 0 && other.nextInt(14) == 0 ? other.nextInt(count) : own.nextInt(count);
    }

    private Object type(String place, int depth) {
        int kind = depth == 0 ? 6 + choose(place, 6) : choose(place, depth > 2 ? 7 : 12);
        return switch (kind) {
            case 0, 1, 2, 3 -> PRIMITIVES.get(choose(place + "p", PRIMITIVES.size()));
            case 4 -> Map.of("type", "long", "logicalType", choose(place + "l", 2) == 0 ? "timestamp-millis" : "time-micros");
            case 7 -> choose(place + "c", 2) == 0
                ? Map.of("type", "array", "items", type(place + "/i", depth + 1))
                : Map.of("type", "map", "values", type(place + "/i", depth + 1));
            case 8, 9 -> union(place, depth);
            default -> named(place, depth, kind);
        };
    }

    private List<Object> union(String place, int depth) {
        List<Object> branches = new ArrayList<>();
        for (int index = 0; index <= choose(place + "u", 3); index++) {
            Object branch = type(place + "/" + index, depth + 1);
            branches.add(branch instanceof List ? "null" : branch);
        }
        return branches;
    }

    private Object named(String place, int depth, int kind) {
        String name = NAMES.get(choose(place + "n", NAMES.size()));
        if (!defined.add(name)) {
            return name;
        }
        Map<String, Object> type = new LinkedHashMap<>(Map.of("name", name, "namespace", ""));
        if (choose(place + "a", 3) == 0) {
            type.put("aliases", List.of(NAMES.get(choose(place + "A", NAMES.size()))));
        }
        if (kind == 5) {
            type.putAll(Map.of("type", "fixed", "size", choose(place + "s", 2)));
        } else if (kind == 6) {
            type.putAll(Map.of("type", "enum", "symbols", List.of("P", "Q", "R").subList(0, 1 + choose(place + "e", 3))));
            if (choose(place + "d", 3) == 0) {
                type.put("default", "P");
            }
        } else {
            type.putAll(Map.of("type", "record", "fields", fields(place, depth)));
        }
        return type;
    }

    private List<Object> fields(String place, int depth) {
        List<Object> fields = new ArrayList<>();
        for (int index = 0; index < choose(place + "f", 5); index++) {
            String own = place + "/" + index;
            Object type = type(own, depth + 1);
            Map<String, Object> field = new LinkedHashMap<>(Map.of("name", "f" + index + choose(own + "N", 2), "type", type));
            if (choose(own + "D", 2) == 0) {
                Object first = type instanceof List<?> branches ? branches.get(0) : type;
                Map<Object, Object> defaults = new LinkedHashMap<>(Map.of("boolean", true, "int", 1, "long", 1, "double", 1.5, "string", "s"));
                defaults.put("null", null);
                if (defaults.containsKey(first)) {
                    field.put("default", defaults.get(first));
                }
            }
            if (choose(own + "L", 3) == 0) {
                field.put("aliases", List.of("f" + choose(own + "M", 3) + choose(own + "O", 2)));
            }
            fields.add(field);
        }
        return fields;
    }

    /** Null if Avro's library rejects the schema. */
    private static String generate(long seed, long variant) throws IOException {
        String text = JSON.writeValueAsString(new Verdicts(seed, variant).type("", 0));
        try {
            return new Schema.Parser().parse(text).toString();
        } catch (AvroRuntimeException | NullPointerException invalid) {
            return null;
        }
    }

    private static JsonNode post(String path, String schema) throws IOException, InterruptedException {
        HttpRequest request = HttpRequest.newBuilder(URI.create(System.getenv("SCHEMA_REGISTRY_URL") + path))
            .header("Content-Type", "application/json")
            .POST(HttpRequest.BodyPublishers.ofString(JSON.writeValueAsString(Map.of("schema", schema))))
            .build();
        return JSON.readTree(HTTP.send(request, HttpResponse.BodyHandlers.ofString()).body());
    }

    /** Null without a verdict: the library throws if a field's name and aliases match a field twice, or several fields. */
    private static Boolean reads(String reader, String writer) {
        try {
            Schema parsed = new Schema.Parser().parse(reader);
            return SchemaCompatibility.checkReaderWriterCompatibility(parsed, new Schema.Parser().parse(writer)).getType()
                == SchemaCompatibilityType.COMPATIBLE;
        } catch (AvroRuntimeException ambiguous) {
            return null;
        }
    }

    public static void main(String[] arguments) throws IOException, InterruptedException {
        int wanted = Integer.parseInt(arguments[0]);
        int pairs = 0;
        int compatible = 0;
        int wrong = 0;
        int undecided = 0;
        for (long seed = 1; pairs < wanted && wrong < 10; seed++) {
            String writer = generate(seed, 0);
            if (writer == null) {
                continue;
            }
            JsonNode registered = post("/subjects/s" + seed + "/versions", writer);
            Set<String> seen = new HashSet<>(Set.of(writer));
            for (long variant = 1; variant <= READERS_PER_WRITER && pairs < wanted; variant++) {
                String reader = generate(seed, seed * READERS_PER_WRITER + variant);
                if (reader == null || !seen.add(reader)) {
                    continue;
                }
                Boolean expected = reads(reader, writer);
                if (expected == null) {
                    undecided++;
                    continue;
                }
                JsonNode verdict = post("/compatibility/subjects/s" + seed + "/versions/1", reader);
                pairs++;
                compatible += expected ? 1 : 0;
                if (!verdict.has("is_compatible") || verdict.get("is_compatible").asBoolean() != expected) {
                    wrong++;
                    System.out.printf("writer %s%nreader %s%nJava %s, the registry %s after %.100s%n", writer, reader, expected, verdict, registered);
                }
            }
        }
        System.out.printf("measured: %d of %d pairs are compatible, and %d verdicts differ%n", compatible, pairs, wrong);
        System.out.printf("measured: the library has no verdict on %d further pairs%n", undecided);
        if (wrong == 0 && compatible > pairs / 10 && compatible < pairs * 9 / 10) {
            System.out.println("all values are right");
        }
    }
}
