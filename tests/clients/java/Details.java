import java.net.Socket;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import javax.jms.*;
import org.apache.activemq.ActiveMQConnection;
import org.apache.activemq.command.ActiveMQQueue;
import org.apache.activemq.command.ActiveMQTopic;

/** Less common uses of the client. */
public class Details extends Jms {
    private final Queue queue = new ActiveMQQueue(name);
    private final Topic topic = new ActiveMQTopic(name);

    public void noLocalLeavesOwnMessagesInAQueue() throws Exception {
        Session session = session(), other = session();
        MessageConsumer consumer = session.createConsumer(queue, "text <> 'unwanted'", true);
        send(session, queue, "own");
        send(other, queue, "unwanted", "other");
        expect(consumer, "other");
        expect(other.createConsumer(queue), "own", "unwanted");
    }

    public void noLocalHoldsWhileADurableSubscriberIsClosed() throws Exception {
        Session session = session(Session.AUTO_ACKNOWLEDGE, "jms.clientID=" + name);
        session.createDurableSubscriber(topic, "s", null, true).close();
        send(session, topic, "own");
        send(session(), topic, "other");
        MessageConsumer subscriber = session.createDurableSubscriber(topic, "s", null, true);
        expect(subscriber, "other");
        subscriber.close();
        subscriber = session.createDurableSubscriber(topic, "s", null, false);
        send(session, topic, "own again");
        expect(subscriber, "own again");
    }

    public void aSlowSubscriberKeepsOnlyItsPendingLimit() throws Exception {
        String limit = "jms.prefetchPolicy.maximumPendingMessageLimit=2&jms.prefetchPolicy.all=";
        Session sender = session(Session.SESSION_TRANSACTED, "");
        MessageConsumer slow = session(Session.AUTO_ACKNOWLEDGE, limit + 1).createConsumer(topic);
        MessageConsumer quick = session(Session.AUTO_ACKNOWLEDGE, limit + 100).createConsumer(topic);
        send(sender, topic, Queues.numbers(8));
        sender.commit();
        expect(quick, Queues.numbers(8));
        expect(slow, "0", "6", "7");
    }

    public void namesAreText() throws Exception {
        Session session = session();
        for (String end : List.of(" a b", "/a/b", ":a", "..a.", "\u00e9", "%41", "+", "$", "::b")) {
            for (Destination to : List.of(new ActiveMQQueue(name + end), new ActiveMQTopic(name + end))) {
                MessageConsumer consumer = session.createConsumer(to);
                send(session, to, end);
                equal(to, expect(consumer, end).getJMSDestination());
            }
        }
    }

    public void nestedAndUnusualProperties() throws Exception {
        Session session = session();
        Map<String, Object> values = Map.of(
            "nested", Map.of("list", List.of(1L, "x")), "a b-c", "name", "long", "x".repeat(70_000));
        Message sent = session.createMessage();
        for (var entry : values.entrySet()) {
            sent.setObjectProperty(entry.getKey(), entry.getValue());
        }
        sent.setStringProperty("null", null);
        session.createProducer(queue).send(sent);
        Message got = receive(session.createConsumer(queue));
        for (var entry : values.entrySet()) {
            equal(entry.getValue(), got.getObjectProperty(entry.getKey()));
        }
        equal(true, got.propertyExists("null"));
    }

    public void aLostSocketCountsPrefetchedMessagesAsDelivered() throws Exception {
        send(session(), queue, "seen", "prefetched");
        ActiveMQConnection connection = (ActiveMQConnection) connect("");
        expect(connection.createSession(false, Session.CLIENT_ACKNOWLEDGE).createConsumer(queue), "seen", "prefetched");
        connection.getTransport().narrow(Socket.class).close();
        MessageConsumer consumer = session().createConsumer(queue);
        equal(2, expect(consumer, "seen").getIntProperty("JMSXDeliveryCount"));
        equal(2, expect(consumer, "prefetched").getIntProperty("JMSXDeliveryCount"));
    }

    /** Application servers deliver to message-driven beans this way. */
    public void aConnectionConsumerFeedsServerSessions() throws Exception {
        Connection connection = connect("");
        Session session = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
        BlockingQueue<Message> heard = new LinkedBlockingQueue<>();
        session.setMessageListener(heard::add);
        ServerSession pooled = new ServerSession() {
            @Override
            public Session getSession() {
                return session;
            }

            @Override
            public void start() {
                session.run();
            }
        };
        connection.createConnectionConsumer(queue, null, () -> pooled, 2);
        Session other = session();
        send(other, queue, Queues.numbers(7));
        List<String> texts = new ArrayList<>();
        while (texts.size() < 7) {
            texts.add(text(heard.poll(PATIENCE_MS, TimeUnit.MILLISECONDS)));
        }
        equal(List.of(Queues.numbers(7)), texts);
        eventually(() -> browse(other, queue, null).isEmpty());
    }
}
