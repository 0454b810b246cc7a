import java.io.BufferedReader;
import java.io.BufferedWriter;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.TreeMap;
import java.util.TreeSet;

/**
 * Sends the same random commands to Kafka's coordinator and ours, for consumer groups, share groups and streams groups in turn, and
 * compares the reply and the compacted log after each of them.
 *
 * Usage: java -cp 'classes:kafka/*' CompareModernGroups OURS COMMANDS [SEED]
 */
public class CompareModernGroups {
    static final int COMMANDS_OF_SEED = 500;
    static final int SHOWN = 6;

    private final BufferedWriter commandsOut;
    private final BufferedReader responses;
    private final Map<String, Integer> reached = new TreeMap<>();

    CompareModernGroups(Process ours) {
        commandsOut = ours.outputWriter();
        responses = ours.inputReader();
    }

    public static void main(String[] args) throws IOException {
        Process ours = new ProcessBuilder(args[0], "modern").redirectError(ProcessBuilder.Redirect.INHERIT).start();
        CompareModernGroups compare = new CompareModernGroups(ours);
        int seed = args.length > 2 ? Integer.parseInt(args[2]) : 0;
        int compared = 0;
        int differences = 0;
        for (; compared < Integer.parseInt(args[1]) && differences < 3; compared += COMMANDS_OF_SEED) {
            differences += compare.run(seed++) ? 0 : 1;
        }
        ours.destroy();
        compare.reached.forEach((reply, count) -> System.out.printf("%9d %s%n", count, reply));
        double imbalance = (double) OurTargets.ourSquares / OurTargets.kafkasSquares;
        System.out.printf("the squared loads of consumers are %.4f times those from Kafka's assignors%n", imbalance);
        differences += imbalance > 1.01 ? 1 : 0;
        System.out.printf("%d commands for modern groups, %d differences%n", compared, differences);
        System.exit(differences);
    }

    private boolean run(int seed) throws IOException {
        SplittableRandom random = new SplittableRandom(seed);
        String type = ModernCommands.TYPES.get(seed % 3);
        int intervalMs = random.nextInt(2) * 1_000;
        int delayMs = random.nextInt(2) * 3_000;
        int standbys = random.nextInt(3);
        ModernCommands commands = new ModernCommands(random, type);
        KafkaModernGroups kafka = new KafkaModernGroups(intervalMs, delayMs, standbys);
        GroupRecords ours = OurTargets.ours = new GroupRecords();
        ask(commands.now + " new " + intervalMs + " " + delayMs + " " + standbys, ours);
        Deque<String> last = new ArrayDeque<>();
        boolean mustAlign = false;
        boolean mayAssignEarly = false;
        for (int number = 0; number < COMMANDS_OF_SEED; number++) {
            if (mustAlign) {
                kafka.log.replaceWith(ours);
                kafka.run(commands.now + " load");
                ask(commands.now + " load " + ours.encoded(), ours);
            }
            String command = commands.next(kafka.image);
            mayAssignEarly |= mustAlign || command.equals("load");
            if (command.equals("load")) {
                swapLogs(commands, kafka, ours);
                command = "pass";
            }
            OurTargets.problem = null;
            TreeSet<String> before = ours.lines();
            String ourReply = ask(commands.now + " " + command, ours);
            String kafkaReply = kafka.run(commands.now + " " + command);
            commands.learn(command, ourReply);
            TreeSet<String> own = ours.lines();
            TreeSet<String> other = kafka.log.lines();
            if (ourReply != null) {
                own.add("reply " + shown(command, ourReply));
                other.add("reply " + shown(command, kafkaReply));
                reached.merge(type + " group, " + command.split(" ")[0] + ": error " + kafkaReply.split(" ")[0], 1, Integer::sum);
            }
            last.addLast(commands.now % 10_000_000 + " " + ModernDifference.readable(command) + " -> " + (ourReply == null ? "" : shown(command, ourReply)));
            if (last.size() > SHOWN) {
                last.removeFirst();
            }
            ModernDifference difference = new ModernDifference(command, before, other, own);
            List<String> reasons = difference.explain(mayAssignEarly, kafka);
            mayAssignEarly &= ModernDifference.target(before).equals(ModernDifference.target(ours.lines()));
            if (reasons == null || OurTargets.problem != null && reasons.isEmpty()) {
                System.out.printf("seed %d, command %d: %s%n    %s%n%s", seed, number, OurTargets.problem, String.join("\n    ", last), difference);
                return false;
            }
            reasons.forEach(reason -> reached.merge("allowed: " + reason, 1, Integer::sum));
            mustAlign = !ours.lines().equals(kafka.log.lines());
            if (type.equals("share") && command.startsWith("topic")) {
                // Kafka would raise the epoch with every heartbeat while the list has a deleted topic.
                ours.replaceWith(kafka.log);
            }
        }
        return true;
    }

    /** Each side loads the other's records, at the time of the last command. */
    private void swapLogs(ModernCommands commands, KafkaModernGroups kafka, GroupRecords ours) throws IOException {
        GroupRecords kafkas = new GroupRecords();
        kafkas.replaceWith(kafka.log);
        long at = commands.now = kafka.now();
        kafka.log.replaceWith(ours);
        kafka.run(at + " load");
        ours.replaceWith(kafkas);
        ask(at + " load " + kafkas.encoded(), ours);
    }

    /** The text of a status is not compared. */
    private static String shown(String command, String reply) {
        String[] words = reply.split(" ");
        if (!command.startsWith("streams") || !words[0].equals("0")) {
            return reply;
        }
        var response = ModernCommands.streamsResponse(words[1]);
        List<Byte> statuses = response.status().stream().map(status -> status.statusCode()).sorted().toList();
        String tasks = response.activeTasks() == null ? "-" : GroupRecords.canonical(response.activeTasks()) + GroupRecords.canonical(response.standbyTasks());
        return String.join(" ", "0", "" + response.memberEpoch(), tasks, GroupRecords.canonical(statuses), words[2]);
    }

    /** Returns the reply, and adds the records to the log. */
    private String ask(String command, GroupRecords log) throws IOException {
        commandsOut.write(command);
        commandsOut.newLine();
        commandsOut.flush();
        String response = responses.readLine();
        if (response == null) {
            throw new IOException("our side has ended at: " + command);
        }
        String reply = null;
        for (String line : response.split("\t")) {
            if (line.startsWith("record ")) {
                log.add(line.split(" ")[1], line.split(" ")[2]);
            } else if (line.startsWith("reply ")) {
                reply = line.substring("reply ".length());
            }
        }
        return reply;
    }
}
