import java.util.List;
import javax.jms.*;
import org.apache.activemq.command.ActiveMQMessage;
import org.apache.activemq.command.ActiveMQQueue;

/** What ends in ActiveMQ.DLQ and what does not. These scenarios also run against ActiveMQ. */
public class DeadLetters extends Jms {
    static final Queue DLQ = new ActiveMQQueue("ActiveMQ.DLQ");
    static final String NO_REDELIVERY = "jms.redeliveryPolicy.maximumRedeliveries=0";

    private final Queue queue = new ActiveMQQueue(name);
    private final String mine = "scenario = '" + name + "'";

    private Message put(Session session, Destination to, String text, int mode, long ttlMs) throws JMSException {
        Message message = session.createTextMessage(text);
        message.setStringProperty("scenario", name);
        session.createProducer(to).send(message, mode, 4, ttlMs);
        if (session.getTransacted()) {
            session.commit();
        }
        return message;
    }

    private Session failing() throws JMSException {
        return session(Session.SESSION_TRANSACTED, NO_REDELIVERY + "&jms.clientID=" + name);
    }

    private Message poison(Session session, MessageConsumer consumer, Destination to, String text, int mode)
            throws JMSException {
        Message sent = put(session, to, text, mode, 600_000);
        expect(consumer, text);
        session.rollback();
        return sent;
    }

    /** Expects this message as the scenario's only dead letter. */
    private void expectDead(Message sent) throws Exception {
        Session session = session();
        eventually(() -> browse(session, DLQ, mine).contains(text(sent)));
        equal(List.of(text(sent)), browse(session, DLQ, mine));
        Message dead = receive(session.createConsumer(DLQ, mine));
        equal(sent.getJMSMessageID(), dead.getJMSMessageID());
        equal(0L, dead.getJMSExpiration());
        equal(sent.getJMSExpiration(), dead.getObjectProperty("originalExpiration"));
        equal(true, dead.propertyExists("dlqDeliveryFailureCause"));
        equal(sent.getJMSDestination(), ((ActiveMQMessage) dead).getOriginalDestination());
    }

    public void onlyPersistentPoisonIsKept() throws Exception {
        Session session = failing();
        MessageConsumer consumer = session.createConsumer(queue);
        poison(session, consumer, queue, "dropped", DeliveryMode.NON_PERSISTENT);
        expectDead(poison(session, consumer, queue, "kept", DeliveryMode.PERSISTENT));
    }

    public void poisonOfATemporaryQueueIsKept() throws Exception {
        Session session = failing();
        Queue replies = session.createTemporaryQueue();
        expectDead(poison(session, session.createConsumer(replies), replies, "kept", DeliveryMode.PERSISTENT));
    }

    public void onlyDurableSubscriptionsKeepPoison() throws Exception {
        Session session = failing();
        Topic one = session.createTopic(name + ".one"), other = session.createTopic(name + ".other");
        poison(session, session.createConsumer(one), one, "dropped", DeliveryMode.PERSISTENT);
        MessageConsumer durable = session.createDurableSubscriber(other, name);
        expectDead(poison(session, durable, other, "kept", DeliveryMode.PERSISTENT));
    }

    public void onlyPersistentExpiredMessagesAreKept() throws Exception {
        Session session = session();
        put(session, queue, "dropped", DeliveryMode.NON_PERSISTENT, 100);
        Message sent = put(session, queue, "kept", DeliveryMode.PERSISTENT, 100);
        Thread.sleep(150);
        equal(null, session.createConsumer(queue).receive(100));
        expectDead(sent);
    }

    public void aMessageThatExpiresInThePrefetchBufferIsKept() throws Exception {
        Session session = session();
        MessageConsumer consumer = session.createConsumer(queue);
        Message sent = put(session, queue, "kept", DeliveryMode.PERSISTENT, 300);
        Thread.sleep(350);
        send(session, queue, "next");
        expect(consumer, "next");
        expectDead(sent);
    }

    public void aMessageThatExpiresInADurableSubscriptionIsKept() throws Exception {
        Session session = session(Session.AUTO_ACKNOWLEDGE, "jms.clientID=" + name);
        Topic topic = session.createTopic(name);
        session.createDurableSubscriber(topic, name).close();
        Message sent = put(session, topic, "kept", DeliveryMode.PERSISTENT, 300);
        Thread.sleep(350);
        equal(null, session.createDurableSubscriber(topic, name).receive(100));
        expectDead(sent);
    }

    public void theTimeToLiveBeginsAfterTheDelay() throws Exception {
        Session session = session();
        MessageConsumer consumer = session.createConsumer(queue);
        Message sent = session.createTextMessage("retry");
        sent.setLongProperty("AMQ_SCHEDULED_DELAY", 3000);
        session.createProducer(queue).send(sent, DeliveryMode.PERSISTENT, 4, 2500);
        Message got = expect(consumer, "retry");
        // ActiveMQ's scheduler rounds the start down to a second.
        equal(true, got.getJMSTimestamp() >= sent.getJMSTimestamp() + 2000);
        equal(true, got.getJMSExpiration() >= got.getJMSTimestamp() + 2500);
    }
}
