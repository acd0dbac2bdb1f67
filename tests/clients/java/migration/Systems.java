import java.io.FileOutputStream;
import java.io.PrintStream;
import java.util.HashMap;
import java.util.Scanner;
import javax.jms.Connection;
import javax.jms.JMSException;
import javax.jms.MessageConsumer;
import javax.jms.MessageProducer;
import javax.jms.Session;
import javax.jms.TextMessage;
import org.apache.activemq.ActiveMQConnectionFactory;

/**
 * The applications of tests/python/migrate/systems_jms.py, each in a thread that reconnects.
 *
 * <p>Standard input has the lines NAME URL, NAME suspend and NAME resume. A name begins with its
 * role. The ledger, which the argument names, gets the lines ROLE received BODY and NAME EVENT
 * VALUE, with the events connected, dropped, suspended, resumed and confirmed.
 */
public class Systems extends Thread {
    static final int PREFETCH = 5, GROUPS = 4, STEP_MS = 100;
    static PrintStream ledger;

    final String name, role;
    volatile String url;
    volatile boolean mustSuspend;
    boolean isSuspended, awaitsReply;
    int number;
    Session session;
    MessageProducer producer;
    MessageConsumer consumer;

    Systems(String name, String url) {
        this.name = name;
        this.role = name.split("-")[0];
        this.url = url;
    }

    public static void main(String[] arguments) throws Exception {
        ledger = new PrintStream(new FileOutputStream(arguments[0], true));
        var applications = new HashMap<String, Systems>();
        for (var input = new Scanner(System.in); input.hasNext(); ) {
            String name = input.next(), command = input.next();
            var application = applications.get(name);
            if (application == null) {
                applications.put(name, new Systems(name, command));
                applications.get(name).start();
            } else if (command.startsWith("tcp:")) {
                application.url = command;
            } else {
                application.mustSuspend = command.equals("suspend");
            }
        }
        System.exit(0);
    }

    @Override
    public void run() {
        while (true) {
            try {
                serve(url);
            } catch (JMSException error) {
                System.out.println(name + ": " + error);
                pause(2 * STEP_MS);
            }
        }
    }

    void serve(String at) throws JMSException {
        var factory = new ActiveMQConnectionFactory(at + "?jms.prefetchPolicy.all=" + PREFETCH);
        Connection connection = factory.createConnection("guest", "guest");
        try {
            open(connection);
            record(name, "connected", at);
            work(at);
        } finally {
            connection.close();
        }
    }

    void open(Connection connection) throws JMSException {
        if (role.equals("subscriber")) {
            connection.setClientID(name);
        }
        connection.start();
        session = connection.createSession(false, Session.CLIENT_ACKNOWLEDGE);
        producer = session.createProducer(null);
        consumer = switch (role) {
            case "service" -> session.createConsumer(session.createQueue("requests"));
            case "worker" -> session.createConsumer(session.createQueue("grouped"));
            case "subscriber" -> session.createDurableSubscriber(session.createTopic("prices"), "all");
            default -> null;
        };
    }

    void work(String at) throws JMSException {
        try {
            while (url.equals(at)) {
                if (isSuspended != mustSuspend) {
                    isSuspended = !isSuspended;
                    record(name, isSuspended ? "suspended" : "resumed", "-");
                }
                if (isSuspended) {
                    pause(STEP_MS);
                } else if (consumer != null) {
                    consume();
                } else {
                    produce();
                    pause(STEP_MS);
                }
            }
        } catch (JMSException error) {
            record(name, "dropped", "-");
            throw error;
        }
    }

    void consume() throws JMSException {
        if (!(consumer.receive(STEP_MS) instanceof TextMessage message)) {
            return;
        }
        record(role, "received", message.getText());
        if (role.equals("service")) {
            var reply = session.createMessage();
            reply.setJMSCorrelationID(message.getJMSCorrelationID());
            producer.send(message.getJMSReplyTo(), reply);
        }
        message.acknowledge();
    }

    void produce() throws JMSException {
        var message = session.createTextMessage("" + number);
        switch (role) {
            case "caller" -> call(name + "." + number);
            case "publisher" -> {
                producer.send(session.createTopic("prices"), message);
                confirm();
            }
            default -> {
                message.setStringProperty("JMSXGroupID", "group-" + number % GROUPS);
                producer.send(session.createQueue("grouped"), message);
                confirm();
            }
        }
    }

    /** Like Spring's JmsTemplate, it selects each reply from a shared queue with a new consumer. */
    void call(String id) throws JMSException {
        var replies = session.createQueue("replies");
        if (!awaitsReply) {
            var request = session.createTextMessage(id);
            request.setJMSCorrelationID(id);
            request.setJMSReplyTo(replies);
            producer.send(session.createQueue("requests"), request);
            awaitsReply = true;
        }
        var selecting = session.createConsumer(replies, "JMSCorrelationID = '" + id + "'");
        var reply = selecting.receive();
        if (reply != null) {
            awaitsReply = false;
            confirm();
            reply.acknowledge();
        }
        selecting.close();
    }

    void confirm() {
        record(name, "confirmed", number++);
    }

    static void pause(int milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    static void record(String subject, String event, Object value) {
        ledger.println(subject + " " + event + " " + value);
    }
}
