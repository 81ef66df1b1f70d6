import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.mesos.Protos.ExecutorID;
import org.apache.mesos.Protos.FrameworkID;
import org.apache.mesos.Protos.MasterInfo;
import org.apache.mesos.Protos.Offer;
import org.apache.mesos.Protos.OfferID;
import org.apache.mesos.Protos.SlaveID;
import org.apache.mesos.Protos.TaskStatus;
import org.apache.mesos.Scheduler;
import org.apache.mesos.SchedulerDriver;

/** A scheduler that records its callbacks, so that a test can wait for them. */
public class Events implements Scheduler {
    private final BlockingQueue<Object[]> events = new LinkedBlockingQueue<>();
    /** An offer may come before the event that the test waits for. If it were dropped, its resources would never be offered again. */
    private final BlockingQueue<Object[]> offers = new LinkedBlockingQueue<>();

    /** Waits for a callback, and returns its arguments. Drops earlier callbacks, except offers. */
    public Object[] await(String callback) throws InterruptedException {
        StringBuilder others = new StringBuilder();
        while (true) {
            Object[] event = queueOf(callback).poll(120, TimeUnit.SECONDS);
            if (event == null) {
                throw new AssertionError("no callback `" + callback + "` within 120 s, but:" + others);
            }
            if (event[0].equals(callback)) {
                return event;
            }
            others.append(' ').append(event[0]);
        }
    }

    /** Waits for an update of this task. */
    public TaskStatus awaitUpdate(String task) throws InterruptedException {
        while (true) {
            TaskStatus status = (TaskStatus) await("statusUpdate")[1];
            if (status.getTaskId().getValue().equals(task)) {
                return status;
            }
        }
    }

    private BlockingQueue<Object[]> queueOf(Object callback) {
        return callback.equals("resourceOffers") ? offers : events;
    }

    private void add(Object... event) {
        if (Thread.currentThread().getContextClassLoader() == null) {
            throw new AssertionError("the thread of the callbacks has no class loader");
        }
        queueOf(event[0]).add(event);
    }

    @Override
    public void registered(SchedulerDriver driver, FrameworkID id, MasterInfo master) {
        add("registered", id, master);
    }

    @Override
    public void reregistered(SchedulerDriver driver, MasterInfo master) {
        add("reregistered", master);
    }

    @Override
    public void disconnected(SchedulerDriver driver) {
        offers.clear();
        add("disconnected");
    }

    @Override
    public void resourceOffers(SchedulerDriver driver, List<Offer> offers) {
        add("resourceOffers", offers);
    }

    @Override
    public void offerRescinded(SchedulerDriver driver, OfferID offer) {
        // All offers are from the same agent.
        offers.clear();
        add("offerRescinded", offer);
    }

    @Override
    public void statusUpdate(SchedulerDriver driver, TaskStatus status) {
        add("statusUpdate", status);
    }

    @Override
    public void frameworkMessage(SchedulerDriver driver, ExecutorID executor, SlaveID agent, byte[] data) {
        add("frameworkMessage", new String(data));
    }

    @Override
    public void slaveLost(SchedulerDriver driver, SlaveID agent) {
        add("slaveLost", agent);
    }

    @Override
    public void executorLost(SchedulerDriver driver, ExecutorID executor, SlaveID agent, int status) {
        add("executorLost", executor, agent, status);
    }

    @Override
    public void error(SchedulerDriver driver, String message) {
        add("error", message);
    }
}
