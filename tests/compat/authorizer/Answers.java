// What Kafka's StandardAuthorizer answers to random questions about random entries. A line is a block of questions: a hash of its
// answers. tests/it/golden/authorizer.rs makes the same entries and questions from the same seeds.
//
// Usage: java -cp 'kafka/*' Answers.java BLOCKS >answers
import java.net.InetAddress;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.authorizer.Action;
import org.apache.kafka.server.authorizer.AuthorizableRequestContext;
import org.apache.kafka.server.authorizer.AuthorizationResult;

public class Answers {
    static final int SETS = 10, QUESTIONS = 100;
    static final String[] NAMES = {"a", "ab", "abc", "abcd", "b", "ba", "hardcode", "é", "éa", "*"};
    static final String[] USERS = {"alice", "bob", "carol", "*"};
    static final String[] HOSTS = {"10.0.0.1", "10.0.0.2", "*"};

    // SplitMix64.
    static long state;

    static int below(int end) {
        long z = state += 0x9E3779B97F4A7C15L;
        z = (z ^ (z >>> 30)) * 0xBF58476D1CE4E5B9L;
        z = (z ^ (z >>> 27)) * 0x94D049BB133111EBL;
        return (int) (((z ^ (z >>> 31)) >>> 33) % end);
    }

    static StandardAcl entry() {
        ResourceType type = ResourceType.fromCode((byte) (2 + below(6)));
        PatternType pattern = below(2) == 0 ? PatternType.LITERAL : PatternType.PREFIXED;
        String name = NAMES[below(NAMES.length)];
        if (type == ResourceType.CLUSTER) {
            name = "kafka-cluster";
            pattern = PatternType.LITERAL;
        }
        String user = "User:" + USERS[below(USERS.length)], host = HOSTS[below(HOSTS.length)];
        AclOperation operation = AclOperation.fromCode((byte) (2 + below(14)));
        AclPermissionType permission = below(3) == 0 ? AclPermissionType.DENY : AclPermissionType.ALLOW;
        return new StandardAcl(type, name, pattern, user, host, operation, permission);
    }

    record Client(KafkaPrincipal principal, InetAddress clientAddress) implements AuthorizableRequestContext {
        public String listenerName() { return "PLAINTEXT"; }
        public SecurityProtocol securityProtocol() { return SecurityProtocol.PLAINTEXT; }
        public int requestType() { return 0; }
        public int requestVersion() { return 0; }
        public String clientId() { return ""; }
        public int correlationId() { return 0; }
    }

    public static void main(String[] args) throws Exception {
        InetAddress[] addresses = {InetAddress.getByName(HOSTS[0]), InetAddress.getByName(HOSTS[1])};
        StandardAuthorizer authorizer = new StandardAuthorizer();
        authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
        authorizer.completeInitialLoad();
        for (int block = 0; block < Integer.parseInt(args[0]); block++) {
            state = block;
            long hash = 0;
            for (int set = 0; set < SETS; set++) {
                Map<String, Object> config = new HashMap<>();
                config.put("node.id", "1");
                config.put("allow.everyone.if.no.acl.found", below(2) == 0 ? "true" : "false");
                config.put("super.users", below(4) == 0 ? "User:carol" : "");
                authorizer.configure(config);
                Set<StandardAcl> entries = new HashSet<>();
                for (int left = below(24); left > 0; left--) {
                    entries.add(entry());
                }
                Map<Uuid, StandardAcl> snapshot = new HashMap<>();
                entries.forEach(entry -> snapshot.put(new Uuid(1, snapshot.size()), entry));
                authorizer.loadSnapshot(snapshot);
                for (int question = 0; question < QUESTIONS; question++) {
                    Client client = new Client(new KafkaPrincipal("User", USERS[below(3)]), addresses[below(2)]);
                    ResourceType type = ResourceType.fromCode((byte) (2 + below(6)));
                    AclOperation operation = AclOperation.fromCode((byte) (3 + below(13)));
                    AuthorizationResult result;
                    if (below(8) == 0) {
                        result = authorizer.authorizeByResourceType(client, operation, type);
                    } else {
                        String name = NAMES[below(NAMES.length)];
                        if (type == ResourceType.CLUSTER) {
                            name = "kafka-cluster";
                        }
                        ResourcePattern resource = new ResourcePattern(type, name, PatternType.LITERAL);
                        result = authorizer.authorize(client, List.of(new Action(operation, resource, 1, true, true))).get(0);
                    }
                    hash = hash * 1099511628211L + (result == AuthorizationResult.ALLOWED ? 1 : 2);
                }
            }
            System.out.printf("%016x%n", hash);
        }
    }
}
