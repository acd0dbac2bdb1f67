import java.util.ArrayList;
import java.util.List;
import java.util.stream.IntStream;
import javax.jms.*;
import org.apache.activemq.ActiveMQSession;
import org.apache.activemq.command.ActiveMQDestination;
import org.apache.activemq.command.ActiveMQMessage;
import org.apache.activemq.command.ActiveMQQueue;

/** Consumers of queues. */
public class Queues extends Jms {
    private static final String PULLS = "jms.prefetchPolicy.all=0";
    private final Queue queue = new ActiveMQQueue(name);

    static String[] numbers(int count) {
        return IntStream.range(0, count).mapToObj(Integer::toString).toArray(String[]::new);
    }

    public void everyAcknowledgeModeGetsPastItsPrefetch() throws Exception {
        Session sender = session();
        for (int mode = Session.SESSION_TRANSACTED; mode <= ActiveMQSession.INDIVIDUAL_ACKNOWLEDGE; mode++) {
            for (String prefetch : List.of("0", "1", "7", "7&jms.optimizeAcknowledge=true", "2147483647")) {
                send(sender, queue, numbers(20));
                Connection connection = connect("jms.prefetchPolicy.all=" + prefetch);
                Session session = connection.createSession(mode == Session.SESSION_TRANSACTED, mode);
                MessageConsumer consumer = session.createConsumer(queue);
                List<Message> got = new ArrayList<>();
                for (String text : numbers(20)) {
                    got.add(0, expect(consumer, text));
                }
                for (Message message : got) {
                    message.acknowledge();
                }
                if (session.getTransacted()) {
                    session.commit();
                }
                connection.close();
                equal(List.of(), browse(sender, queue, null));
            }
        }
    }

    public void onlyWhatWasSeenCountsAsRedelivered() throws Exception {
        send(session(), queue, "seen", "prefetched");
        Connection first = connect("");
        expect(first.createSession(false, Session.CLIENT_ACKNOWLEDGE).createConsumer(queue), "seen");
        first.close();
        MessageConsumer consumer = session().createConsumer(queue);
        equal(2, expect(consumer, "seen").getIntProperty("JMSXDeliveryCount"));
        equal(false, expect(consumer, "prefetched").getJMSRedelivered());
    }

    public void prefetchAndPull() throws Exception {
        Session session = session(Session.AUTO_ACKNOWLEDGE, PULLS);
        MessageConsumer pulling = session.createConsumer(queue);
        equal(null, pulling.receiveNoWait());
        equal(null, pulling.receive(50));
        session.createConsumer(session.createQueue(name + "?consumer.prefetchSize=2"));
        send(session, queue, numbers(5));
        equal("2", text(pulling.receiveNoWait()));
        equal("3", text(pulling.receive()));
        equal(List.of("0", "1", "4"), browse(session, queue, null));
    }

    public void browsersAndSelectors() throws Exception {
        Session session = session(Session.SESSION_TRANSACTED, "jms.prefetchPolicy.queueBrowserPrefetch=7");
        send(session, queue, numbers(50));
        session.commit();
        equal(List.of(numbers(50)), browse(session, queue, null));
        expect(session.createConsumer(queue, "text = '19'"), "19");
        session.commit();
        equal(List.of("9", "29", "39", "49"), browse(session(), queue, "text LIKE '%9'"));
    }

    public void rollbacksEndInTheDeadLetterQueue() throws Exception {
        Session other = session(), session = session(Session.SESSION_TRANSACTED,
            "jms.redeliveryPolicy.maximumRedeliveries=2&jms.redeliveryPolicy.initialRedeliveryDelay=0"
                + "&jms.redeliveryPolicy.redeliveryDelay=0");
        Queue out = session.createQueue(name + ".out");
        send(other, queue, name, "good");
        MessageConsumer consumer = session.createConsumer(queue);
        for (int count = 1; count <= 3; count++) {
            equal(count, expect(consumer, name).getIntProperty("JMSXDeliveryCount"));
            send(session, out, "rolled back");
            session.rollback();
        }
        expect(consumer, "good");
        send(session, out, "committed");
        equal(List.of(), browse(other, out, null));
        session.commit();
        equal(List.of("committed"), browse(other, out, null));
        Message dead = receive(other.createConsumer(other.createQueue("ActiveMQ.DLQ"), "text = '" + name + "'"));
        equal(queue, ((ActiveMQMessage) dead).getOriginalDestination());
        equal(true, dead.getStringProperty("dlqDeliveryFailureCause").contains("exceeds redelivery policy"));
    }

    public void aFailedSendFailsItsTransaction() throws Exception {
        Session session = session(Session.SESSION_TRANSACTED, "");
        send(session, queue, "before");
        Message repeated = session.createMessage();
        repeated.setIntProperty("AMQ_SCHEDULED_REPEAT", 3);
        session.createProducer(queue).send(repeated);
        refused(TransactionRolledBackException.class, "AMQ_SCHEDULED_REPEAT", session::commit);
        send(session, queue, "after");
        session.commit();
        equal(List.of("after"), browse(session(), queue, null));
    }

    public void exclusiveConsumersAndConsumerPriorities() throws Exception {
        Session session = session();
        session.createConsumer(queue);
        MessageConsumer preferred = session.createConsumer(session.createQueue(name + "?consumer.priority=5"));
        MessageConsumer exclusive = session.createConsumer(session.createQueue(name + "?consumer.exclusive=true"));
        send(session, queue, numbers(6));
        expect(exclusive, "0", "1", "2");
        exclusive.close();
        expect(preferred, "3", "4", "5");
    }

    public void groupsStayWithTheirConsumer() throws Exception {
        Session session = session(Session.AUTO_ACKNOWLEDGE, PULLS);
        for (String text : List.of("a1", "a2", "b1", "a3")) {
            Message message = session.createTextMessage(text);
            message.setStringProperty("JMSXGroupID", text.substring(0, 1));
            session.createProducer(queue).send(message);
        }
        MessageConsumer one = session.createConsumer(queue), two = session.createConsumer(queue);
        equal(true, expect(one, "a1").getBooleanProperty("JMSXGroupFirstForConsumer"));
        expect(two, "b1");
        equal(null, two.receiveNoWait());
        equal(false, expect(one, "a2").getBooleanProperty("JMSXGroupFirstForConsumer"));
        one.close();
        equal(true, expect(two, "a3").getBooleanProperty("JMSXGroupFirstForConsumer"));
    }

    public void compositeAndWildcardQueues() throws Exception {
        Session session = session();
        Queue both = session.createQueue(name + ".a," + name + ".b"), all = session.createQueue(name + ".>");
        equal(null, session(Session.AUTO_ACKNOWLEDGE, PULLS).createConsumer(all).receive(50));
        send(session, session.createQueue(name + ".a"), "once");
        equal(List.of("once"), browse(session, all, null));
        MessageConsumer single = session.createConsumer(session.createQueue(name + ".a"));
        expect(single, "once");
        single.close();
        send(session, both, "twice");
        MessageConsumer composite = session(Session.AUTO_ACKNOWLEDGE, "jms.prefetchPolicy.all=1").createConsumer(both);
        expect(composite, "twice", "twice");
        MessageConsumer wildcard = session.createConsumer(all);
        Queue later = session.createQueue(name + ".c.d");
        send(session, later, "later");
        equal(later, expect(wildcard, "later").getJMSDestination());
    }

    public void aPooledProducerRepliesAfterAFailover() throws Exception {
        url = "failover:(" + url + ")?maxReconnectDelay=100";
        Session pooled = session();
        MessageProducer anonymous = pooled.createProducer(null);
        ask("restart");
        Session asking = session();
        Queue replies = asking.createTemporaryQueue();
        send(pooled, queue, "has reconnected");
        anonymous.send(replies, pooled.createTextMessage("reply"));
        expect(asking.createConsumer(replies), "reply");
    }

    public void temporaryDestinations() throws Exception {
        Session asking = session(), answering = session(), pooled = session();
        MessageProducer anonymous = pooled.createProducer(null);
        MessageConsumer requests = answering.createConsumer(queue);
        TemporaryQueue temporary = asking.createTemporaryQueue();
        for (Destination replies : List.of(temporary, asking.createTemporaryTopic())) {
            MessageConsumer consumer = asking.createConsumer(replies);
            Message request = asking.createMessage();
            request.setJMSReplyTo(replies);
            asking.createProducer(queue).send(request);
            equal(replies, receive(requests).getJMSReplyTo());
            send(answering, replies, "same connection");
            ActiveMQSession fresh = (ActiveMQSession) session();
            MessageProducer producer = fresh.createProducer(replies);
            // ActiveMQ tells a new connection of temporary destinations in the background.
            eventually(() -> !fresh.getConnection().isDeleted((ActiveMQDestination) replies));
            producer.send(fresh.createTextMessage("new connection"));
            anonymous.send(replies, pooled.createTextMessage("pooled connection"));
            equal(replies, expect(consumer, "same connection", "new connection", "pooled connection").getJMSDestination());
            consumer.close();
        }
        temporary.delete();
        refused(JMSException.class, "", () -> send(answering, temporary, "late"));
    }
}
