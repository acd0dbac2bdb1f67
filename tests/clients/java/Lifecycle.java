import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import javax.jms.*;
import javax.transaction.xa.XAResource;
import org.apache.activemq.ActiveMQConnection;
import org.apache.activemq.ActiveMQXAConnectionFactory;
import org.apache.activemq.command.ActiveMQMessage;
import org.apache.activemq.command.ActiveMQQueue;
import org.apache.activemq.command.DestinationInfo;
import org.apache.activemq.command.XATransactionId;
import org.springframework.jms.connection.SingleConnectionFactory;
import org.springframework.jms.core.JmsTemplate;

/** Late logins, browsers, deleted queues, groups, and what the broker adds to a message. */
public class Lifecycle extends Jms {
    private final ActiveMQQueue queue = new ActiveMQQueue(name);

    public void aConnectionIsFirstUsedLongAfterItWasOpened() throws Exception {
        SingleConnectionFactory single = new SingleConnectionFactory(factory(""));
        opened.add(single::destroy);
        single.initConnection();
        Connection plain = factory("wireFormat.maxInactivityDuration=3000").createConnection();
        ask("outlast");
        new JmsTemplate(single).convertAndSend(name, "late");
        expect(started(plain).createSession(false, Session.AUTO_ACKNOWLEDGE).createConsumer(queue), "late");
    }

    public void aBrowserShowsWhatConsumersHold() throws Exception {
        Session session = session();
        String[] texts = Queues.numbers(30);
        send(session, queue, texts);
        Session holding = session(Session.CLIENT_ACKNOWLEDGE, "jms.prefetchPolicy.queuePrefetch=5");
        receive(holding.createConsumer(queue, "text LIKE '%7'"));
        MessageConsumer first = session(Session.CLIENT_ACKNOWLEDGE, "jms.prefetchPolicy.queuePrefetch=5").createConsumer(queue);
        receive(first);
        equal(List.of(texts), browse(session, queue, null));
        receive(session(Session.CLIENT_ACKNOWLEDGE, "").createConsumer(queue));
        for (Session browsing : List.of(session, session(Session.AUTO_ACKNOWLEDGE, "jms.prefetchPolicy.all=2"))) {
            equal(List.of(texts), browse(browsing, queue, null));
            equal(List.of(texts[1], texts[17]), browse(browsing, queue, "text IN ('" + texts[17] + "', '" + texts[1] + "')"));
        }
        receive(first).acknowledge();
        eventually(() -> browse(session, queue, null).equals(List.of(texts).subList(2, 30)));
    }

    /** Deletes the queue as ActiveMQ's console does, or as an operator of Isthmus. */
    private void deleteQueue() throws Exception {
        if (ask("delete " + name).equals("by client")) {
            DestinationInfo info = new DestinationInfo();
            ActiveMQConnection connection = (ActiveMQConnection) connect("");
            info.setConnectionId(connection.getConnectionInfo().getConnectionId());
            info.setDestination(queue);
            info.setOperationType(DestinationInfo.REMOVE_OPERATION_TYPE);
            info.setTimeout(1000);
            connection.syncSendPacket(info);
        }
    }

    public void aSendCreatesADeletedQueueAgain() throws Exception {
        List<JMSException> errors = new CopyOnWriteArrayList<>();
        String[] texts = Queues.numbers(100);
        for (String options : List.of("", "jms.useAsyncSend=true", "transacted")) {
            boolean isTransacted = options.equals("transacted");
            Connection connection = connect(isTransacted ? "" : options);
            connection.setExceptionListener(errors::add);
            Session session = connection.createSession(isTransacted, Session.AUTO_ACKNOWLEDGE);
            MessageProducer producer = session.createProducer(queue);
            // The producer is announced without waiting for an answer.
            browse(session, queue, null);
            deleteQueue();
            for (String text : texts) {
                producer.send(session.createTextMessage(text));
            }
            if (isTransacted) {
                session.commit();
            }
            MessageConsumer consumer = session().createConsumer(queue);
            expect(consumer, texts);
            consumer.close();
        }
        equal(List.of(), errors);
    }

    public void aConsumerOutlivesItsQueue() throws Exception {
        Session session = session();
        MessageConsumer consumer = session.createConsumer(queue);
        MessageProducer producer = session.createProducer(queue);
        for (String text : List.of("first", "second")) {
            deleteQueue();
            producer.send(session.createTextMessage(text));
            expect(consumer, text);
        }
    }

    private List<Integer> groupsOf(List<MessageConsumer> consumers, int from, int to) throws Exception {
        Session session = session();
        MessageProducer producer = session.createProducer(queue);
        for (int n = from; n < to; n++) {
            Message message = session.createMessage();
            message.setStringProperty("JMSXGroupID", "g" + n);
            producer.send(message);
        }
        List<Integer> counts = new ArrayList<>(consumers.stream().map(each -> 0).toList());
        eventually(() -> {
            for (int at = 0; at < counts.size(); at++) {
                while (consumers.get(at).receiveNoWait() != null) {
                    counts.set(at, counts.get(at) + 1);
                }
            }
            return counts.stream().mapToInt(count -> count).sum() == to - from;
        });
        return counts;
    }

    public void aNewGroupGoesToTheConsumerWithTheFewest() throws Exception {
        List<MessageConsumer> consumers = new ArrayList<>(List.of(session().createConsumer(queue)));
        equal(List.of(10), groupsOf(consumers, 0, 10));
        consumers.add(session().createConsumer(queue));
        consumers.add(session().createConsumer(queue, "JMSXGroupID = 'none'"));
        equal(List.of(0, 10, 0), groupsOf(consumers, 10, 20));
        equal(List.of(3, 3, 0), groupsOf(consumers, 20, 26));
        equal(List.of(10, 0, 0), groupsOf(consumers, 0, 10));
    }

    public void aMessageHasTheBrokersTimesAndItsTransaction() throws Exception {
        long before = System.currentTimeMillis();
        Session session = session(Session.SESSION_TRANSACTED, "");
        send(session, queue, "local");
        session.commit();
        XASession xa = started(new ActiveMQXAConnectionFactory("guest", "guest", url).createXAConnection()).createXASession();
        XATransactionId xid = new XATransactionId();
        xid.setFormatId(7);
        xid.setGlobalTransactionId(name.getBytes());
        xid.setBranchQualifier(new byte[] {1, -2});
        xa.getXAResource().start(xid, XAResource.TMNOFLAGS);
        send(xa, queue, "xa");
        xa.getXAResource().end(xid, XAResource.TMSUCCESS);
        xa.getXAResource().commit(xid, true);
        Thread.sleep(300);
        equal(List.of("xa"), browse(session(), queue, "JMSXProducerTXID = '" + xid + "'"));
        MessageConsumer consumer = session().createConsumer(queue, "JMSXProducerTXID IS NOT NULL");
        Message message = expect(consumer, "local");
        String connection = ((ActiveMQMessage) message).getProducerId().getConnectionId();
        equal("TX:" + connection + ":1", message.getStringProperty("JMSXProducerTXID"));
        long in = message.getLongProperty("JMSActiveMQBrokerInTime"), out = message.getLongProperty("JMSActiveMQBrokerOutTime");
        equal(true, before - 100 <= in && in + 200 <= out && out <= System.currentTimeMillis() + 100);
        equal(xid.toString(), expect(consumer, "xa").getStringProperty("JMSXProducerTXID"));
    }

    public void aCompressedMessageArrivesCompressed() throws Exception {
        Session session = session(Session.AUTO_ACKNOWLEDGE, "jms.useCompression=true");
        String text = "compress me ".repeat(10_000);
        session.createProducer(queue).send(session.createTextMessage(text));
        ActiveMQMessage message = (ActiveMQMessage) receive(session().createConsumer(queue));
        equal(true, message.isCompressed() && message.getContent().length < 1000);
        equal(text, text(message));
    }

    public void aRetainedMessageReachesLaterSubscribers() throws Exception {
        Session session = session();
        Topic topic = session.createTopic(name), retroactive = session.createTopic(name + "?consumer.retroactive=true");
        MessageConsumer live = session.createConsumer(topic);
        for (Message message : Arrays.asList(session.createTextMessage("old"), session.createTextMessage("kept"))) {
            message.setBooleanProperty("ActiveMQ.Retain", true);
            session.createProducer(topic).send(message);
        }
        send(session, topic, "passing");
        equal(false, expect(live, "old").propertyExists("ActiveMQ.Retain"));
        MessageConsumer late = session.createConsumer(retroactive);
        equal(true, expect(late, "kept").getBooleanProperty("ActiveMQ.Retained"));
        send(session, topic, "next");
        expect(late, "next");
    }

    public void repeatedWildcardsAtTheEndAreOne() throws Exception {
        Session session = session();
        MessageConsumer consumer = session.createConsumer(session.createTopic(name + ".*.>.>"));
        send(session, session.createTopic(name + ".b"), "short");
        send(session, session.createTopic(name + ".b.c.d.e"), "long");
        expect(consumer, "short", "long");
    }
}
