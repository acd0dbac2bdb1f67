import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import javax.jms.*;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.command.ActiveMQMessage;

/** ActiveMQ's scheduler. It rounds times to half a second, so the periods leave room for that. */
public class Scheduling extends Jms {
    static final long HOUR = 3_600_000;

    @Override
    void configure(BrokerService broker) throws Exception {
        broker.setSchedulerSupport(true);
    }

    /** A message with the properties AMQ_SCHEDULED_NAME, given as names and values in turn. */
    static Message scheduled(Session session, String text, Object... schedule) throws JMSException {
        Message message = session.createTextMessage(text);
        for (int at = 0; at < schedule.length; at += 2) {
            message.setObjectProperty("AMQ_SCHEDULED_" + schedule[at], schedule[at + 1]);
        }
        return message;
    }

    static void request(Session session, String action, Destination replyTo, Object... more) throws JMSException {
        Message request = session.createMessage();
        request.setStringProperty("AMQ_SCHEDULER_ACTION", action);
        request.setJMSReplyTo(replyTo);
        for (int at = 0; at < more.length; at += 2) {
            request.setStringProperty((String) more[at], more[at + 1].toString());
        }
        session.createProducer(session.createTopic("ActiveMQ.Scheduler.Management")).send(request);
    }

    /** The jobs of this scenario. */
    List<Message> jobs(Session session, Object... times) throws JMSException {
        TemporaryQueue replies = session.createTemporaryQueue();
        MessageConsumer consumer = session.createConsumer(replies);
        request(session, "BROWSE", replies, times);
        send(session, replies, "end");
        List<Message> jobs = new ArrayList<>();
        for (Message job; (job = receive(consumer)).propertyExists("scheduledJobId"); ) {
            if (((ActiveMQMessage) job).getOriginalDestination().getPhysicalName().equals(name)) {
                jobs.add(job);
            }
        }
        return jobs;
    }

    static List<String> texts(List<Message> messages) throws JMSException {
        List<String> texts = new ArrayList<>();
        for (Message message : messages) {
            texts.add(text(message));
        }
        return texts;
    }

    public void eachRepeatIsANewMessageOfOneJob() throws Exception {
        Session session = session();
        Topic topic = session.createTopic(name);
        MessageConsumer consumer = session.createConsumer(topic, "scheduledJobId IS NOT NULL AND own = 7");
        Message sent = scheduled(session, "tick", "DELAY", 100L, "PERIOD", 200L, "REPEAT", 2);
        sent.setIntProperty("own", 7);
        sent.setJMSCorrelationID("order");
        session.createProducer(topic).send(sent, DeliveryMode.NON_PERSISTENT, 6, 0);
        Set<String> ids = new HashSet<>(Set.of(sent.getJMSMessageID())), jobIds = new HashSet<>();
        for (int n = 0; n < 3; n++) {
            Message got = expect(consumer, "tick");
            equal(true, ids.add(got.getJMSMessageID()));
            jobIds.add(got.getStringProperty("scheduledJobId"));
            equal(List.of("order", 6, DeliveryMode.NON_PERSISTENT, sent.getJMSTimestamp(), 0L), List.of(
                    got.getJMSCorrelationID(), got.getJMSPriority(), got.getJMSDeliveryMode(),
                    got.getJMSTimestamp(), got.getJMSExpiration()));
            for (String property : List.of("DELAY", "PERIOD", "REPEAT")) {
                equal(false, got.propertyExists("AMQ_SCHEDULED_" + property));
            }
        }
        equal(1, jobIds.size());
        equal(true, System.currentTimeMillis() - sent.getJMSTimestamp() >= 490);
        eventually(() -> jobs(session).isEmpty());
        equal(null, consumer.receiveNoWait());
    }

    public void aSingleFiringKeepsItsMessageId() throws Exception {
        Session session = session();
        Queue queue = session.createQueue(name);
        MessageConsumer consumer = session.createConsumer(queue);
        for (Message sent : List.of(scheduled(session, "once", "PERIOD", 100L),
                scheduled(session, "once", "DELAY", "100", "PERIOD", HOUR, "REPEAT", 0))) {
            session.createProducer(queue).send(sent);
            Message got = expect(consumer, "once");
            equal(sent.getJMSMessageID(), got.getJMSMessageID());
            equal(true, got.getStringProperty("scheduledJobId").startsWith("ID:"));
            equal(false, got.propertyExists("AMQ_SCHEDULED_PERIOD"));
        }
    }

    public void eachFiringHasTheWholeTimeToLive() throws Exception {
        Session session = session();
        Queue queue = session.createQueue(name);
        Message sent = scheduled(session, "fresh", "PERIOD", 300L, "REPEAT", 1);
        session.createProducer(queue).send(sent, DeliveryMode.PERSISTENT, 4, HOUR);
        MessageConsumer consumer = session.createConsumer(queue);
        for (int n = 1; n <= 2; n++) {
            Message got = expect(consumer, "fresh");
            equal(true, got.getJMSTimestamp() >= sent.getJMSTimestamp() + n * 290);
            equal(true, Math.abs(got.getJMSExpiration() - got.getJMSTimestamp() - HOUR) < 1000);
        }
    }

    public void aTransactionSchedulesAtItsCommit() throws Exception {
        Session session = session(Session.SESSION_TRANSACTED, ""), other = session();
        MessageProducer producer = session.createProducer(session.createQueue(name));
        producer.send(scheduled(session, "undone", "DELAY", HOUR, "REPEAT", 1));
        session.rollback();
        producer.send(scheduled(session, "done", "DELAY", HOUR, "REPEAT", 1));
        equal(List.of(), jobs(other));
        session.commit();
        equal(List.of("done"), texts(jobs(other)));
    }

    public void jobsAreBrowsedInOrderAndRemoved() throws Exception {
        Session session = session();
        MessageProducer producer = session.createProducer(session.createQueue(name));
        long now = System.currentTimeMillis();
        producer.send(scheduled(session, "100 days", "DELAY", 2400 * HOUR));
        producer.send(scheduled(session, "3 hours", "DELAY", 3 * HOUR, "PERIOD", 5L, "REPEAT", 999));
        producer.send(scheduled(session, "5 hours", "DELAY", 5 * HOUR));
        producer.send(scheduled(session, "cron", "CRON", "0/30 * * * *", "DELAY", 60_000L));
        List<Message> all = jobs(session);
        equal(List.of("cron", "3 hours", "5 hours", "100 days"), texts(all));
        Message job = all.get(1);
        equal(List.of("Advisory", DeliveryMode.NON_PERSISTENT, 3 * HOUR, 5L, 999), List.of(
                job.getJMSType(), job.getJMSDeliveryMode(), job.getLongProperty("AMQ_SCHEDULED_DELAY"),
                job.getLongProperty("AMQ_SCHEDULED_PERIOD"), job.getIntProperty("AMQ_SCHEDULED_REPEAT")));
        Object[] times = {"ACTION_START_TIME", now + 2 * HOUR, "ACTION_END_TIME", now + 6 * HOUR};
        equal(List.of("3 hours", "5 hours"), texts(jobs(session, times)));
        for (int twice = 0; twice < 2; twice++) {
            request(session, "REMOVE", null, "scheduledJobId", job.getStringProperty("scheduledJobId"));
        }
        equal(List.of("cron", "5 hours", "100 days"), texts(jobs(session)));
        request(session, "REMOVEALL", null, times);
        equal(List.of("cron", "100 days"), texts(jobs(session)));
        request(session, "REMOVEALL", null);
        equal(List.of(), jobs(session));
    }

    public void aJobIsRemovedByTheIdOfAFiring() throws Exception {
        Session session = session();
        Queue queue = session.createQueue(name);
        session.createProducer(queue).send(scheduled(session, "tick", "PERIOD", 100L, "REPEAT", 999));
        String id = expect(session.createConsumer(queue), "tick", "tick").getStringProperty("scheduledJobId");
        // ActiveMQ can miss a job while it reschedules it.
        eventually(() -> {
            request(session, "REMOVE", null, "scheduledJobId", id);
            return jobs(session).isEmpty();
        });
    }
}
