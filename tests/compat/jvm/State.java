import java.util.HashSet;
import java.util.Iterator;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.apache.mesos.state.Variable;
import org.apache.mesos.state.ZooKeeperState;

/** Stores variables in ZooKeeper, as Chronos does. Usage: java State HOST:PORT */
public class State {
    public static void main(String[] arguments) throws Exception {
        ZooKeeperState state = state(arguments[0], "/test/state");
        Variable first = state.fetch("a").get();
        check(first.value().length == 0, "an empty variable");
        Variable stored = state.store(first.mutate("one".getBytes())).get(20, TimeUnit.SECONDS);
        check(text(stored).equals("one") && text(state.fetch("a").get()).equals("one"), "what was stored");
        check(state.store(first.mutate("two".getBytes())).get() == null, "no change of an old version");
        stored = state.store(stored.mutate("two".getBytes())).get();
        check(text(state(arguments[0], "/test/state").fetch("a").get()).equals("two"), "the same for another object");

        state.store(state.fetch("b").get()).get();
        Set<String> names = new HashSet<>();
        for (Iterator<String> all = state.names().get(); all.hasNext();) {
            names.add(all.next());
        }
        check(names.equals(Set.of("a", "b")), "two names, not " + names);
        check(!state.expunge(first).get() && state.expunge(stored).get() && !state.expunge(stored).get(), "to remove it once");
        check(!state(arguments[0], "/test/none").names().get().hasNext(), "no names");

        Future<Variable> done = state.fetch("a");
        done.get();
        check(done.isDone() && !done.cancel(true) && !done.isCancelled(), "no way to cancel what is done");
        try {
            state.fetch("a/b").get();
            throw new AssertionError("expected an exception");
        } catch (ExecutionException failed) {
            check(failed.getMessage().contains("`a/b`"), "the name in " + failed);
        }
        System.gc();
        System.out.println("ok");
    }

    private static ZooKeeperState state(String servers, String path) {
        return new ZooKeeperState(servers, 10, TimeUnit.SECONDS, path);
    }

    private static String text(Variable variable) {
        return new String(variable.value());
    }

    private static void check(boolean isTrue, String what) {
        if (!isTrue) {
            throw new AssertionError("expected " + what);
        }
    }
}
