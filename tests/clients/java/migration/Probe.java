import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import javax.jms.Connection;
import javax.jms.Destination;
import javax.jms.JMSException;
import javax.jms.JMSSecurityException;
import javax.jms.Message;
import javax.jms.MessageConsumer;
import javax.jms.Session;
import javax.jms.Topic;
import org.apache.activemq.ActiveMQConnection;
import org.apache.activemq.ActiveMQConnectionFactory;
import org.apache.activemq.command.ActiveMQDestination;

/**
 * Tries what each line of its input says, and prints the result. A line is "URL LOGIN ACTION
 * ARGUMENT…", where a login is NAME:PASSWORD, or "-" for none.
 */
public class Probe implements AutoCloseable {
    private static final int WAIT_MS = 10_000;

    private final String url;
    private final List<Connection> connections = new ArrayList<>();

    private Probe(String url) {
        this.url = url;
    }

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            try (Probe probe = new Probe(words[0])) {
                System.out.println(probe.run(words[1], words[2], List.of(words).subList(3, words.length)));
            } catch (JMSException error) {
                System.err.println(line + ": " + error.getMessage());
                System.out.println(isRefusal(error) ? "refused" : "failed: " + error);
            }
        }
    }

    private static boolean isRefusal(Throwable error) {
        return error != null
            && (error instanceof JMSSecurityException || error instanceof SecurityException || isRefusal(error.getCause()));
    }

    private static Destination destination(String name) {
        return ActiveMQDestination.createDestination(name, ActiveMQDestination.QUEUE_TYPE);
    }

    private Session session(String login, String clientId) throws JMSException {
        var factory = new ActiveMQConnectionFactory(url);
        factory.setAlwaysSyncSend(true);
        factory.getRedeliveryPolicy().setMaximumRedeliveries(0);
        String[] parts = login.split(":");
        Connection connection = login.equals("-") ? factory.createConnection() : factory.createConnection(parts[0], parts[1]);
        connections.add(connection);
        try {
            if (clientId != null) {
                connection.setClientID(clientId);
            }
            connection.start();
        } catch (JMSException error) {
            // ActiveMQ also closes the connection, and the client may report that first.
            throw new JMSSecurityException("the login failed: " + error.getMessage());
        }
        return connection.createSession(false, Session.CLIENT_ACKNOWLEDGE);
    }

    private void send(String login, Destination to) throws JMSException {
        Session session = session(login, null);
        Message message = session.createTextMessage("probe");
        message.setIntProperty("total", 5);
        session.createProducer(to).send(message);
    }

    private static boolean receives(MessageConsumer consumer) throws JMSException {
        Message message = consumer.receive(WAIT_MS);
        if (message != null) {
            message.acknowledge();
        }
        return message != null;
    }

    private String run(String login, String action, List<String> arguments) throws JMSException {
        Session session = session(login, action.equals("subscribe-durably") ? arguments.get(1) : null);
        Destination first = arguments.isEmpty() ? null : destination(arguments.get(0));
        switch (action) {
            case "connect" -> {}
            case "send" -> send(login, first);
            case "consume" -> session.createConsumer(first);
            case "subscribe-durably" -> session.createDurableSubscriber((Topic) first, "probe");
            case "delete" -> ((ActiveMQConnection) connections.get(0)).destroyDestination((ActiveMQDestination) first);
            // Arguments: the destination to consume, the sender, and the destination that it sends to.
            case "receive" -> {
                MessageConsumer consumer = session.createConsumer(first);
                send(arguments.get(1), destination(arguments.get(2)));
                return receives(consumer) ? "received" : "nothing";
            }
            // Arguments: "queue" or "topic", and the user who replies.
            case "get-reply" -> {
                Destination temporary = arguments.get(0).equals("queue") ? session.createTemporaryQueue() : session.createTemporaryTopic();
                MessageConsumer consumer = session.createConsumer(temporary);
                replyThrough(login, temporary, arguments.get(1));
                return receives(consumer) ? "received" : "nothing";
            }
            // Arguments: a queue, and the dead-letter queue in which its poison message is expected.
            case "poison" -> {
                send(login, first);
                MessageConsumer consumer = session.createConsumer(first);
                consumer.receive(WAIT_MS);
                session.recover();
                consumer.receive(200);
                return receives(session(login, null).createConsumer(destination(arguments.get(1)))) ? "received" : "nothing";
            }
            default -> throw new IllegalArgumentException(action);
        }
        return "allowed";
    }

    /** Passes a temporary destination as JMSReplyTo through the queue "requests". */
    private void replyThrough(String requester, Destination temporary, String replier) throws JMSException {
        Session asking = session(requester, null);
        Message request = asking.createMessage();
        request.setJMSReplyTo(temporary);
        asking.createProducer(destination("requests")).send(request);
        Session replying = session(replier, null);
        Message received = replying.createConsumer(destination("requests")).receive(WAIT_MS);
        received.acknowledge();
        replying.createProducer(received.getJMSReplyTo()).send(replying.createMessage());
    }

    @Override
    public void close() {
        for (Connection connection : connections) {
            try {
                connection.close();
            } catch (JMSException alreadyClosed) {
                // A broker closes the connection of a refused login.
            }
        }
    }
}
