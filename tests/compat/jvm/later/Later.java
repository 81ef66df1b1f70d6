import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import org.apache.mesos.MesosSchedulerDriver;
import org.apache.mesos.Protos.Filters;
import org.apache.mesos.Protos.FrameworkID;
import org.apache.mesos.Protos.FrameworkInfo;
import org.apache.mesos.Protos.Offer;
import org.apache.mesos.Protos.Status;

/** A framework with two roles that requests offers for one of them at a time, as newer jars allow. Usage: java Later HOST:PORT */
public class Later {
    private static final List<String> A = Collections.singletonList("a");
    private static final List<String> B = Collections.singletonList("b");

    public static void main(String[] arguments) throws InterruptedException {
        Events events = new Events();
        FrameworkInfo framework = FrameworkInfo.newBuilder().setUser("").setName("roles").addAllRoles(Arrays.asList("a", "b"))
            .addCapabilities(FrameworkInfo.Capability.newBuilder().setType(FrameworkInfo.Capability.Type.MULTI_ROLE)).build();
        MesosSchedulerDriver driver = new MesosSchedulerDriver(events, framework, A, arguments[0]);
        driver.start();
        framework = framework.toBuilder().setId((FrameworkID) events.await("registered")[1]).build();
        Offer offer = offer(events, "b");

        driver.suppressOffers(B);
        driver.reviveOffers(A);
        // An empty list means no roles here, not all roles.
        driver.reviveOffers(Collections.emptyList());
        offer = next(events, driver, offer, "a");
        driver.updateFramework(framework, A);
        offer = next(events, driver, offer, "b");
        driver.updateFrameworkWithConstraints(framework, B, new MesosSchedulerDriver.OfferConstraints());
        next(events, driver, offer, "a");

        driver.updateFramework(framework.toBuilder().setId(FrameworkID.newBuilder().setValue("another")).build(), A);
        events.await("error");
        if (driver.stop(false) != Status.DRIVER_ABORTED) {
            throw new AssertionError("a driver keeps running after an error");
        }
    }

    private static Offer next(Events events, MesosSchedulerDriver driver, Offer offer, String role) throws InterruptedException {
        driver.declineOffer(offer.getId(), Filters.newBuilder().setRefuseSeconds(0).build());
        return offer(events, role);
    }

    @SuppressWarnings("unchecked")
    private static Offer offer(Events events, String role) throws InterruptedException {
        Offer offer = ((List<Offer>) events.await("resourceOffers")[1]).get(0);
        String is = offer.getAllocationInfo().getRole();
        if (!is.equals(role)) {
            throw new AssertionError("expected an offer for " + role + ", not for " + is);
        }
        return offer;
    }
}
