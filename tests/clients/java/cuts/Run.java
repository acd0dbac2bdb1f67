import java.io.PrintStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Arrays;
import java.util.Map;
import java.util.Objects;
import java.util.Scanner;
import java.util.concurrent.ConcurrentHashMap;
import javax.jms.*;
import org.apache.activemq.ActiveMQConnectionFactory;
import org.apache.activemq.command.ActiveMQQueue;
import org.apache.activemq.command.ActiveMQTopic;

/**
 * One run of an application for tests/python/cuts. A request is a TCP connection with the line
 * "RUN CLASS METHOD BROKER_PORT RELAY_PORT". The response is the ledger's events, and "done".
 */
public class Run {
    static final long PATIENCE_MS = Long.getLong("patience");
    private static final Map<String, Run> RUNS = new ConcurrentHashMap<>();

    String name, brokerUrl;
    Destination source, target;
    Connection connection;
    /** The number of the newest message. */
    int last;
    private String relayPort;
    private volatile PrintStream ledger;

    interface Task {
        void run(Session session) throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        var server = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
        System.out.println(server.getLocalPort());
        while (true) {
            Socket socket = server.accept();
            new Thread(() -> serve(socket)).start();
        }
    }

    private static void serve(Socket socket) {
        try (socket) {
            String[] words = new Scanner(socket.getInputStream()).nextLine().split(" ");
            Run run = RUNS.get(words[0]);
            if (run == null) {
                run = (Run) Class.forName(words[1]).getConstructor().newInstance();
                run.name = words[0];
                run.source = new ActiveMQQueue(run.name + ".source");
                run.target = new ActiveMQQueue(run.name + ".target");
                run.brokerUrl = "tcp://127.0.0.1:" + words[3];
                run.relayPort = words[4];
                RUNS.put(run.name, run);
            }
            run.ledger = new PrintStream(socket.getOutputStream());
            run.call(words[2]);
        } catch (Exception error) {
            error.printStackTrace();
        }
    }

    private void call(String method) throws InterruptedException {
        var thread = new Thread(() -> {
            try {
                getClass().getMethod(method).invoke(this);
            } catch (ReflectiveOperationException error) {
                record("error", method + ": " + Objects.requireNonNullElse(error.getCause(), error));
            }
        });
        thread.start();
        thread.join(2 * PATIENCE_MS);
        if (thread.isAlive()) {
            record("error", "hangs in " + Arrays.stream(thread.getStackTrace()).map(at -> at.getMethodName()).toList());
        } else {
            ledger.println("done");
        }
    }

    void record(String event, Object value) {
        ledger.println((event + " " + value).replace('\n', ' '));
    }

    /** The client never repeats an interrupted close, and waits for `closeTimeout` instead. */
    String relayUrl(String options) {
        return "failover:(tcp://127.0.0.1:" + relayPort + "?wireFormat.tightEncodingEnabled=false)"
            + "?maxReconnectDelay=1000&jms.closeTimeout=1000&jms.redeliveryPolicy.initialRedeliveryDelay=0"
            + "&jms.redeliveryPolicy.redeliveryDelay=0" + (options.isEmpty() ? "" : "&" + options);
    }

    void start(Connection created) throws JMSException {
        connection = created;
        connection.setExceptionListener(error -> record("error", "ExceptionListener: " + error));
        if (source instanceof Topic) {
            connection.setClientID(name);
        }
        connection.start();
    }

    Session connect(int mode, String options) throws JMSException {
        start(new ActiveMQConnectionFactory("guest", "guest", relayUrl(options)).createConnection());
        return connection.createSession(mode == Session.SESSION_TRANSACTED, mode);
    }

    /** Runs a task on a connection that bypasses the relay. */
    void directly(String clientId, Task task) throws Exception {
        var factory = new ActiveMQConnectionFactory("guest", "guest", brokerUrl);
        factory.setClientID(clientId);
        factory.setCheckForDuplicates(false);
        Connection direct = factory.createConnection();
        try {
            direct.start();
            task.run(direct.createSession(false, Session.AUTO_ACKNOWLEDGE));
        } finally {
            direct.close();
        }
    }

    Topic subscribedTopic() throws Exception {
        Topic topic = new ActiveMQTopic(name);
        directly(name, session -> consumer(session, topic));
        return topic;
    }

    MessageConsumer consumer(Session session, Destination from) throws JMSException {
        return from instanceof Topic topic ? session.createDurableSubscriber(topic, name) : session.createConsumer(from);
    }

    Message message(Session session, Object text) throws JMSException {
        Message message = session.createTextMessage(text.toString());
        message.setJMSCorrelationID(name);
        return message;
    }

    static String text(Message message) throws JMSException {
        return ((TextMessage) message).getText();
    }

    int nextNumber() {
        record("expected", ++last);
        return last;
    }

    void fillSource(int count) throws Exception {
        directly(null, session -> {
            MessageProducer producer = session.createProducer(source);
            for (int i = 0; i < count; i++) {
                producer.send(message(session, nextNumber()));
            }
        });
    }

    /** With prefetch 0, `receive` returns null at once during a reconnect. */
    static Message receive(MessageConsumer consumer) throws Exception {
        for (long end = System.currentTimeMillis() + PATIENCE_MS; System.currentTimeMillis() < end; Thread.sleep(10)) {
            Message message = consumer.receive(PATIENCE_MS);
            if (message != null) {
                return message;
            }
        }
        throw new AssertionError("no message arrives");
    }

    void recordDelivery(String event, Message message) throws JMSException {
        String cause = message.getStringProperty("dlqDeliveryFailureCause");
        if (!event.equals("dead")) {
            record(event, text(message));
        } else if (cause != null && cause.contains("Suppressing duplicate delivery")) {
            record("suppressed", text(message));
        } else {
            record(event, text(message) + " " + cause);
        }
        if (message.getJMSRedelivered()) {
            record("redelivered", text(message));
        }
    }

    public void close() throws Exception {
        connection.close();
    }

    public void audit() throws Exception {
        RUNS.remove(name);
        directly(name, session -> {
            drain(session, target, consumer(session, target), "result");
            drain(session, source, consumer(session, source), "left");
            Queue dead = session.createQueue("ActiveMQ.DLQ");
            drain(session, dead, session.createConsumer(dead, "JMSCorrelationID = '" + name + "'"), "dead");
        });
    }

    /** A marker ends it, because a timeout would depend on the host's load. */
    private void drain(Session session, Destination from, MessageConsumer consumer, String event) throws Exception {
        session.createProducer(from).send(message(session, "end"));
        for (Message message; !text(message = receive(consumer)).equals("end"); ) {
            recordDelivery(event, message);
        }
    }
}
