package samples;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.concurrent.atomic.AtomicBoolean;

/** Standard input, standard output and signals for the samples. */
final class Terminal {
    private Terminal() {}

    static BufferedReader input() {
        return new BufferedReader(new InputStreamReader(System.in, UTF_8));
    }

    /** Prints a value as one line, and fails if the output is closed. */
    static void print(String value) throws IOException {
        System.out.write(((value == null ? "" : value) + "\n").getBytes(UTF_8));
        if (System.out.checkError()) {
            throw new IOException("cannot write to standard output");
        }
    }

    /** Returns a flag that SIGINT and SIGTERM set. The JVM then waits for the calling thread to finish. */
    static AtomicBoolean stopOnSignal() {
        var stop = new AtomicBoolean();
        var caller = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stop.set(true);
            try {
                caller.join();
            } catch (InterruptedException interrupted) {
                Thread.currentThread().interrupt();
            }
        }));
        return stop;
    }
}
