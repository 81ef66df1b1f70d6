import java.util.Arrays;
import org.apache.spark.SparkConf;
import org.apache.spark.api.java.JavaPairRDD;
import org.apache.spark.api.java.JavaSparkContext;
import scala.Tuple2;

/** Counts the words of a text with Spark. Usage: WordCount FILE */
public class WordCount {
    public static void main(String[] arguments) {
        try (JavaSparkContext spark = new JavaSparkContext(new SparkConf().setAppName("word count"))) {
            long start = System.nanoTime();
            JavaPairRDD<String, Long> counts = spark.textFile(arguments[0])
                .flatMap(line -> Arrays.asList(line.split(" ")).iterator())
                .mapToPair(word -> new Tuple2<>(word, 1L))
                .reduceByKey(Long::sum)
                .cache();
            long words = counts.values().reduce(Long::sum);
            double seconds = (System.nanoTime() - start) / 1e9;
            System.out.printf("words = %d, distinct = %d (%.1f s)%n", words, counts.count(), seconds);
        }
    }
}
