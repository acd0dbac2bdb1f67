import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import javax.jms.*;
import org.apache.activemq.ActiveMQConnection;

/** Connections, and what producers send. */
public class Messages extends Jms {
    private static final String TEXT = "a\0\u00e9\u20ac\ud83d\ude00";
    // Client 5.17 misreads NULs and emojis in the values of maps, whichever broker it uses.
    private static final Map<String, Object> VALUES = Map.of(
        "z", true, "b", (byte) -1, "s", (short) 2, "i", 3, "l", 4L, "f", 0.1f, "d", 0.2, "t", "\u00e9\u20ac");

    public void everyVersion() throws Exception {
        for (int version = 1; version <= 12; version++) {
            Connection connection = connect("wireFormat.version=" + version);
            equal(version, ((ActiveMQConnection) connection).getProtocolVersion());
            Session session = connection.createSession(true, Session.SESSION_TRANSACTED);
            Session other = session();
            Queue queue = session.createQueue(name), replies = other.createTemporaryQueue();
            Message request = other.createTextMessage(TEXT);
            request.setJMSReplyTo(replies);
            other.createProducer(queue).send(request);
            Message got = expect(session.createConsumer(queue), TEXT);
            equal(request.getJMSMessageID(), got.getJMSMessageID());
            send(session, got.getJMSReplyTo(), "reply");
            session.commit();
            expect(other.createConsumer(replies), "reply");
            connection.close();
        }
    }

    public void bodiesComeBackAsTheyWere() throws Exception {
        for (String options : List.of("", "jms.useCompression=true")) {
            bodies(session(Session.AUTO_ACKNOWLEDGE, options), false);
        }
    }

    public void bodiesComeBackFromAmqp() throws Exception {
        bodies(session(Session.AUTO_ACKNOWLEDGE, "jms.useCompression=true"), true);
    }

    private void bodies(Session session, boolean isRelayed) throws Exception {
        MapMessage map = session.createMapMessage();
        StreamMessage stream = session.createStreamMessage();
        for (var entry : VALUES.entrySet()) {
            map.setObject(entry.getKey(), entry.getValue());
            stream.writeObject(entry.getValue());
        }
        byte[] large = TEXT.repeat(200_000).getBytes("UTF-8");
        BytesMessage bytes = session.createBytesMessage();
        bytes.writeBytes(large);
        MessageProducer producer = session.createProducer(session.createQueue(name));
        for (Message message : List.of(map, stream, bytes, session.createObjectMessage(TEXT),
                session.createMessage(), session.createTextMessage(TEXT), session.createTextMessage(""))) {
            producer.send(message);
        }
        MessageConsumer consumer = session.createConsumer(session.createQueue(isRelayed ? ask("relay " + name) : name));
        map = (MapMessage) receive(consumer);
        stream = (StreamMessage) receive(consumer);
        for (var entry : VALUES.entrySet()) {
            equal(entry.getValue(), map.getObject(entry.getKey()));
            equal(entry.getValue(), stream.readObject());
        }
        byte[] read = new byte[large.length];
        ((BytesMessage) receive(consumer)).readBytes(read);
        equal(true, Arrays.equals(large, read));
        equal(TEXT, ((ObjectMessage) receive(consumer)).getObject());
        equal(session.createMessage().getClass(), receive(consumer).getClass());
        expect(consumer, TEXT, "");
        send(session, session.createQueue(name), null, "half \ud83d");
        expect(isRelayed ? session.createConsumer(session.createQueue(name)) : consumer, null, "half \ud83d");
        consumer.close();
    }

    public void headersAndProperties() throws Exception {
        Session session = session();
        Queue queue = session.createQueue(name + TEXT.substring(2));
        Message sent = session.createMessage();
        sent.setJMSCorrelationID(TEXT);
        sent.setJMSType("kind");
        sent.setJMSReplyTo(session.createTopic("answers"));
        for (var entry : VALUES.entrySet()) {
            sent.setObjectProperty(entry.getKey(), entry.getValue());
        }
        session.createProducer(queue).send(sent, DeliveryMode.NON_PERSISTENT, 7, 600_000);
        String selector = "JMSMessageID = '" + sent.getJMSMessageID() + "' AND i = 3 AND JMSPriority = 7";
        Message got = receive(session.createConsumer(queue, selector));
        equal(headers(sent), headers(got));
        for (var entry : VALUES.entrySet()) {
            equal(entry.getValue(), got.getObjectProperty(entry.getKey()));
        }
    }

    private static List<Object> headers(Message m) throws JMSException {
        return List.of(m.getJMSCorrelationID(), m.getJMSType(), m.getJMSReplyTo(), m.getJMSDestination(),
            m.getJMSExpiration(), m.getJMSTimestamp(), m.getJMSDeliveryMode(), m.getJMSRedelivered());
    }

    public void delaysAndExpiry() throws Exception {
        Session session = session();
        Queue queue = session.createQueue(name);
        MessageProducer producer = session.createProducer(queue);
        producer.send(session.createTextMessage("expired"), DeliveryMode.PERSISTENT, 4, 1);
        Thread.sleep(20);
        Message late = session.createTextMessage("late");
        late.setLongProperty("AMQ_SCHEDULED_DELAY", 500);
        producer.send(late);
        equal(false, expect(session.createConsumer(queue), "late").propertyExists("AMQ_SCHEDULED_DELAY"));
        equal(true, System.currentTimeMillis() - late.getJMSTimestamp() >= 450);
    }

    public void aProducerWindowIsRefilled() throws Exception {
        Session session = session(Session.DUPS_OK_ACKNOWLEDGE, "jms.useAsyncSend=true&jms.producerWindowSize=4096");
        Queue queue = session.createQueue(name);
        send(session, queue, Queues.numbers(300));
        expect(session.createConsumer(queue), Queues.numbers(300));
    }

    public void refusedLoginsSayWhy() throws Exception {
        refused(JMSSecurityException.class, "login failed", () -> started(factory("").createConnection("guest", "no")));
        refused(JMSSecurityException.class, "jms.userName", () -> started(factory("").createConnection(null, null)));
    }

    public void aClientIdBelongsToOneConnection() throws Exception {
        Connection first = connect("jms.clientID=" + name);
        refused(InvalidClientIDException.class, name, () -> connect("jms.clientID=" + name));
        first.close();
        // What a resource adapter does with a connection that returns to its pool.
        ActiveMQConnection second = (ActiveMQConnection) connect("jms.clientID=" + name);
        second.doCleanup(true);
        second.start();
        Session session = second.createSession(false, Session.AUTO_ACKNOWLEDGE);
        send(session, session.createQueue(name), "again");
        expect(session.createConsumer(session.createQueue(name)), "again");
    }

    public void deletingASubscriptionTellsItsConsumer() throws Exception {
        Connection connection = connect("jms.clientID=" + name);
        CompletableFuture<JMSException> told = new CompletableFuture<>();
        connection.setExceptionListener(told::complete);
        Session session = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
        MessageConsumer consumer = session.createDurableSubscriber(session.createTopic(name), "s");
        ask("delete jms-subscription-" + name + ":s");
        equal(true, told.get(PATIENCE_MS, TimeUnit.MILLISECONDS).getMessage().contains("the queue was deleted"));
        refused(JMSException.class, "closed", consumer::receiveNoWait);
    }
}
