import java.lang.reflect.Method;
import java.lang.reflect.Modifier;

/** Prints the short and long JNI symbol of each native method in the given classes. A library must export one of the two. */
public class Natives {
    public static void main(String[] classes) throws ClassNotFoundException {
        for (String name : classes) {
            Class<?> type = Class.forName(name, false, Natives.class.getClassLoader());
            for (Method method : type.getDeclaredMethods()) {
                if (Modifier.isNative(method.getModifiers())) {
                    String symbol = "Java_" + mangled(name) + "_" + mangled(method.getName());
                    StringBuilder arguments = new StringBuilder();
                    for (Class<?> argument : method.getParameterTypes()) {
                        arguments.append(argument.descriptorString().replace('/', '.'));
                    }
                    System.out.println(symbol + " " + symbol + "__" + mangled(arguments.toString()));
                }
            }
        }
    }

    private static String mangled(String name) {
        return name.replace("_", "_1").replace(";", "_2").replace("[", "_3").replace("$", "_00024").replace('.', '_');
    }
}
