import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import org.apache.spark.SparkConf;
import org.apache.spark.api.java.JavaFutureAction;
import org.apache.spark.api.java.JavaPairRDD;
import org.apache.spark.api.java.JavaSparkContext;
import org.apache.spark.util.LongAccumulator;
import scala.Tuple2;

/**
 * Checks that executors start when there is work and exit when idle, and that their results outlive them. Usage: Elastic FILE,
 * which must not exist
 */
public class Elastic {
    public static void main(String[] arguments) throws Exception {
        Path more = Path.of(arguments[0]);
        String file = arguments[0];
        try (JavaSparkContext spark = new JavaSparkContext(new SparkConf().setAppName("elastic"))) {
            LongAccumulator computed = spark.sc().longAccumulator();
            JavaPairRDD<Integer, Integer> sums = spark.parallelize(Arrays.asList(1, 2, 3, 4), 2).mapToPair(number -> {
                // Both executors are needed at once.
                while (!Files.exists(Path.of(file))) {
                    Thread.sleep(20);
                }
                computed.add(1);
                return new Tuple2<>(number % 2, number);
            }).reduceByKey(Integer::sum, 2);
            JavaFutureAction<Long> count = sums.countAsync();
            awaitExecutors(spark, 2);
            Files.createFile(more);
            check(count.get() == 2, "two sums");
            awaitExecutors(spark, 0);
            check(sums.values().reduce(Integer::sum) == 10, "the sum of 1 to 4");
            check(computed.value() == 4, "the results of executors that have ended, not " + computed.value() + " computations");
            System.out.println("executors come and go");
        }
    }

    private static void check(boolean isTrue, String what) {
        if (!isTrue) {
            throw new AssertionError("expected " + what);
        }
    }

    private static void awaitExecutors(JavaSparkContext spark, int expected) throws InterruptedException {
        long deadline = System.nanoTime() + 60_000_000_000L;
        int executors;
        // The count includes the Spark driver.
        while ((executors = spark.sc().statusTracker().getExecutorInfos().length - 1) != expected) {
            check(System.nanoTime() < deadline, expected + " executors within 60 s, not " + executors);
            Thread.sleep(20);
        }
    }
}
