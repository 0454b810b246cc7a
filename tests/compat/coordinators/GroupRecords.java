import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.stream.Collectors;
import org.apache.kafka.common.protocol.Message;
import org.apache.kafka.coordinator.common.runtime.CoordinatorRecord;
import org.apache.kafka.coordinator.group.GroupCoordinatorRecordSerde;
import org.apache.kafka.coordinator.group.generated.OffsetCommitKey;

/** One side's compacted log, decoded by Kafka's classes. Committed offsets are left out. */
class GroupRecords {
    private static final HexFormat HEX = HexFormat.of();
    private static final GroupCoordinatorRecordSerde FORMAT = new GroupCoordinatorRecordSerde();
    private static final Map<Class<?>, List<Field>> FIELDS = new HashMap<>();

    /** By key. Kafka can replay them in this order. */
    private final TreeMap<String, CoordinatorRecord> records = new TreeMap<>();

    void add(String key, String value) {
        add(FORMAT.deserialize(ByteBuffer.wrap(HEX.parseHex(key)), value.equals("-") ? null : ByteBuffer.wrap(HEX.parseHex(value))));
    }

    void add(CoordinatorRecord record) {
        String key = HEX.formatHex(FORMAT.serializeKey(record));
        if (record.value() == null) {
            records.remove(key);
        } else if (!(record.key() instanceof OffsetCommitKey)) {
            records.put(key, record);
        }
    }

    void replaceWith(GroupRecords other) {
        records.clear();
        records.putAll(other.records);
    }

    Collection<CoordinatorRecord> all() {
        return records.values();
    }

    /** `null` if the log has no such key. */
    <T> T value(Message key, Class<T> type) {
        return all().stream().filter(record -> record.key().equals(key)).map(record -> type.cast(record.value().message())).findAny().orElse(null);
    }

    String encoded() {
        return records.isEmpty() ? "-" : records.entrySet().stream()
            .map(entry -> entry.getKey() + ":" + HEX.formatHex(FORMAT.serializeValue(entry.getValue()))).collect(Collectors.joining(","));
    }

    TreeSet<String> lines() {
        TreeSet<String> lines = new TreeSet<>();
        for (CoordinatorRecord record : all()) {
            lines.add(record.key().getClass().getSimpleName() + canonical(record.key()) + " " + canonical(record.value().message()));
        }
        return lines;
    }

    /** A message as text in which the order of lists does not show. A partition is followed by its assignment epoch. */
    static String canonical(Object value) {
        if (value instanceof Collection<?> list) {
            return list.stream().map(GroupRecords::canonical).sorted().collect(Collectors.joining(",", "[", "]"));
        } else if (!(value instanceof Message)) {
            return String.valueOf(value);
        }
        Map<String, Object> fields = new TreeMap<>();
        for (Field field : FIELDS.computeIfAbsent(value.getClass(), GroupRecords::fieldsOf)) {
            try {
                fields.put(field.getName(), field.get(value));
            } catch (IllegalAccessException error) {
                throw new IllegalStateException(error);
            }
        }
        if (fields.remove("assignmentEpochs") instanceof List<?> epochs) {
            List<String> pairs = new ArrayList<>();
            for (int at = 0; at < epochs.size(); at++) {
                pairs.add(((List<?>) fields.get("partitions")).get(at) + "@" + epochs.get(at));
            }
            fields.put("partitions", pairs);
        }
        return fields.entrySet().stream().map(field -> field.getKey() + "=" + canonical(field.getValue())).collect(Collectors.joining(";", "{", "}"));
    }

    private static List<Field> fieldsOf(Class<?> type) {
        List<Field> fields = new ArrayList<>(List.of(type.getDeclaredFields()));
        fields.removeIf(field -> Modifier.isStatic(field.getModifiers()) || Modifier.isPrivate(field.getModifiers()));
        fields.forEach(field -> field.setAccessible(true));
        return fields;
    }
}
