import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.InvocationTargetException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.Callable;
import javax.jms.*;
import org.apache.activemq.ActiveMQConnectionFactory;
import org.apache.activemq.broker.BrokerService;

/**
 * Runs scenarios with ActiveMQ's client for tests/python/support/java.py, all in one JVM.
 *
 * <p>Each line of input is "CLASS METHOD URL". The output is "ok", or a stack trace and "failed". A
 * scenario has the test act on the broker by {@link #ask}.
 */
public class Jms {
    static final long PATIENCE_MS = 20_000;
    private static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));

    /** A name that nothing else uses. */
    final String name = "jms" + UUID.randomUUID().toString().substring(0, 8);
    final List<AutoCloseable> opened = new ArrayList<>();
    String url;

    interface Action {
        void run() throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        for (String line; (line = INPUT.readLine()) != null; ) {
            String[] words = line.split(" ");
            Jms scenario = (Jms) Class.forName(words[0]).getConstructor().newInstance();
            scenario.url = words[2];
            String result = "ok";
            try {
                scenario.getClass().getMethod(words[1]).invoke(scenario);
            } catch (InvocationTargetException failure) {
                failure.getCause().printStackTrace(System.out);
                result = "failed";
            }
            scenario.closeAll();
            System.out.println(result);
        }
        System.exit(0);
    }

    /** Runs the reference broker in this JVM, instead of a scenario. */
    public final void restartActiveMq() throws Exception {
        Reference.restart(this);
    }

    /** Gives the reference broker what these scenarios need from activemq.xml. */
    void configure(BrokerService broker) throws Exception {}

    void closeAll() {
        while (!opened.isEmpty()) {
            try {
                opened.remove(opened.size() - 1).close();
            } catch (Exception broken) {
                // Scenarios break connections on purpose.
            }
        }
    }

    static String ask(String request) throws Exception {
        System.out.println("ask " + request);
        return INPUT.readLine();
    }

    ActiveMQConnectionFactory factory(String options) {
        String query = options.isEmpty() ? "" : (url.contains("?") ? "&" : "?") + options;
        return new ActiveMQConnectionFactory("guest", "guest", url + query);
    }

    <C extends Connection> C started(C connection) throws JMSException {
        opened.add(connection::close);
        connection.start();
        return connection;
    }

    Connection connect(String options) throws JMSException {
        return started(factory(options).createConnection());
    }

    /** A session on a new connection. */
    Session session(int mode, String options) throws JMSException {
        return connect(options).createSession(mode == Session.SESSION_TRANSACTED, mode);
    }

    Session session() throws JMSException {
        return session(Session.AUTO_ACKNOWLEDGE, "");
    }

    static void send(Session session, Destination to, String... texts) throws JMSException {
        MessageProducer producer = session.createProducer(to);
        for (String text : texts) {
            TextMessage message = session.createTextMessage(text);
            message.setStringProperty("text", text);
            producer.send(message);
        }
        producer.close();
    }

    static Message receive(MessageConsumer consumer) throws JMSException {
        return Objects.requireNonNull(consumer.receive(PATIENCE_MS), "no message came");
    }

    /** Receives these texts in this order, and returns the last message. */
    static Message expect(MessageConsumer consumer, String... texts) throws JMSException {
        Message message = null;
        for (String text : texts) {
            message = receive(consumer);
            equal(text, text(message));
        }
        return message;
    }

    static String text(Message message) throws JMSException {
        return ((TextMessage) message).getText();
    }

    /** The texts that are ready in a queue. */
    static List<String> browse(Session session, Queue queue, String selector) throws JMSException {
        List<String> texts = new ArrayList<>();
        QueueBrowser browser = session.createBrowser(queue, selector);
        for (var each = browser.getEnumeration(); each.hasMoreElements(); ) {
            texts.add(text((Message) each.nextElement()));
        }
        browser.close();
        return texts;
    }

    static void equal(Object expected, Object found) {
        if (!Objects.deepEquals(expected, found)) {
            throw new AssertionError("expected, found: " + Arrays.deepToString(new Object[] {expected, found}));
        }
    }

    static <E extends Exception> E refused(Class<E> kind, String words, Action action) {
        try {
            action.run();
        } catch (Exception error) {
            if (kind.isInstance(error) && error.getMessage().contains(words)) {
                return kind.cast(error);
            }
            throw new AssertionError("expected " + kind + " with '" + words + "'", error);
        }
        throw new AssertionError("not refused: " + words);
    }

    static void eventually(Callable<Boolean> condition) throws Exception {
        for (long end = System.currentTimeMillis() + 2 * PATIENCE_MS; !condition.call(); Thread.sleep(10)) {
            if (System.currentTimeMillis() > end) {
                throw new AssertionError("the condition did not come true");
            }
        }
    }
}
