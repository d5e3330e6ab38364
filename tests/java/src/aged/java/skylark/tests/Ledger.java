package skylark.tests;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/** Accounts for the messages that each group is owed. The body of a message is its name. */
final class Ledger {
    /** The earliest time of each outstanding delivery. */
    private final Map<String, Long> owed = new TreeMap<>();
    private final Set<String> received = new HashSet<>();
    private final Map<String, String> predecessors = new HashMap<>();
    private final Map<String, Integer> faults = new HashMap<>();

    synchronized void owe(String group, String name, long due) {
        owed.put(group + " " + name, due);
    }

    synchronized void order(String first, String second) {
        predecessors.put(second, first);
    }

    synchronized void receive(String group, String name) {
        String entry = group + " " + name;
        Long due = owed.remove(entry);
        if (!received.add(entry)) {
            fault("duplicates", entry);
        } else if (due == null) {
            fault("unexpected", entry);
        } else if (System.currentTimeMillis() < due) {
            fault("early", entry);
        } else if (owed.containsKey(group + " " + predecessors.get(name))) {
            fault("reordered", entry);
        }
    }

    /** Returns whether all entries with a prefix, such as a group's name, have been received. */
    synchronized boolean isSettled(String prefix) {
        return owed.keySet().stream().noneMatch(entry -> entry.startsWith(prefix));
    }

    synchronized void report() {
        Main.report("received", received.size());
        for (String kind : new String[] {"unexpected", "early", "reordered", "duplicates"}) {
            Main.report(kind, faults.getOrDefault(kind, 0));
        }
    }

    @Override
    public synchronized String toString() {
        return owed.keySet().toString();
    }

    private void fault(String kind, String entry) {
        System.err.println(kind + ": " + entry);
        faults.merge(kind, 1, Integer::sum);
    }
}
