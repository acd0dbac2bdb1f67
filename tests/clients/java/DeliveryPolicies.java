import java.util.ArrayList;
import java.util.List;
import javax.jms.*;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.broker.region.DestinationInterceptor;
import org.apache.activemq.broker.region.policy.*;
import org.apache.activemq.broker.region.virtual.*;
import org.apache.activemq.command.ActiveMQDestination;
import org.apache.activemq.command.ActiveMQQueue;
import org.apache.activemq.command.ActiveMQTopic;

/**
 * What activemq.xml configures about delivery. ActiveMQ is set up by {@link #configure}, and Isthmus by
 * the policies in test_delivery_policies.py.
 */
public class DeliveryPolicies extends Jms {
    private static final Queue DLQ = new ActiveMQQueue("ActiveMQ.DLQ");
    private final List<PolicyEntry> entries = new ArrayList<>();

    private PolicyEntry entry(String destination) {
        PolicyEntry entry = new PolicyEntry();
        entry.setDestination(ActiveMQDestination.createDestination(destination, ActiveMQDestination.QUEUE_TYPE));
        entries.add(entry);
        return entry;
    }

    @Override
    void configure(BrokerService broker) {
        entry("one.>").setQueuePrefetch(1);
        entry("pulled.>").setQueuePrefetch(0);
        entry("strict.>").setUsePrefetchExtension(false);
        entry("exclusive.>").setAllConsumersExclusiveByDefault(true);
        entry("ranked.>").setPrioritizedMessages(true);
        entry("scanned.>").setExpireMessagesPeriod(100);
        ConstantPendingMessageLimitStrategy limit = new ConstantPendingMessageLimitStrategy();
        limit.setLimit(2);
        PolicyEntry slow = entry("topic://slow.>");
        slow.setTopicPrefetch(1);
        slow.setDurableTopicPrefetch(2);
        slow.setPendingMessageLimitStrategy(limit);
        PolicyMap policies = new PolicyMap();
        policies.setPolicyEntries(entries);
        broker.setDestinationPolicy(policies);

        VirtualTopic topic = new VirtualTopic();
        topic.setName("VirtualTopic.>");
        topic.setSelectorAware(true);
        VirtualDestinationInterceptor virtual = new VirtualDestinationInterceptor();
        virtual.setVirtualDestinations(new VirtualDestination[] {topic});
        broker.setDestinationInterceptors(new DestinationInterceptor[] {virtual});
    }

    private static void awaitPrefetched(MessageConsumer consumer, int count) throws Exception {
        eventually(() -> ((org.apache.activemq.ActiveMQMessageConsumer) consumer).getMessageSize() == count);
    }

    public void aPolicyReplacesOnlyTheDefaultPrefetch() throws Exception {
        Session session = session();
        Queue queue = new ActiveMQQueue("one." + name);
        send(session, queue, "a", "b", "c", "d", "e");
        awaitPrefetched(session.createConsumer(queue), 1);
        awaitPrefetched(session.createConsumer(new ActiveMQQueue("one." + name + "?consumer.prefetchSize=2")), 2);
        expect(session.createConsumer(queue), "d", "e");
    }

    public void aPrefetchOfZeroMakesClientsPull() throws Exception {
        Session session = session();
        Queue queue = new ActiveMQQueue("pulled." + name);
        MessageConsumer first = session.createConsumer(queue), second = session.createConsumer(queue);
        send(session, queue, "a", "b", "c");
        expect(second, "a", "b");
        expect(first, "c");
    }

    public void withoutTheExtensionABusyWorkerGetsNoSecondJob() throws Exception {
        for (int mode : new int[] {Session.CLIENT_ACKNOWLEDGE, Session.SESSION_TRANSACTED}) {
            Session idle = session(), busy = session(mode, "");
            Queue queue = new ActiveMQQueue("strict." + name + mode + "?consumer.prefetchSize=1");
            send(idle, queue, "a", "b");
            MessageConsumer consumer = busy.createConsumer(queue);
            expect(consumer, "a");
            equal(null, consumer.receive(200));
            expect(idle.createConsumer(queue), "b");
        }
    }

    public void allConsumersAreExclusive() throws Exception {
        Session session = session();
        Queue queue = new ActiveMQQueue("exclusive." + name);
        MessageConsumer first = session.createConsumer(queue);
        session.createConsumer(queue);
        send(session, queue, "a", "b");
        expect(first, "a", "b");
        MessageConsumer high = session.createConsumer(new ActiveMQQueue("exclusive." + name + "?consumer.priority=5"));
        send(session, queue, "c", "d");
        expect(high, "c", "d");
        high.close();
        send(session, queue, "e", "f");
        expect(first, "e", "f");
    }

    public void messagesArePrioritized() throws Exception {
        Session session = session();
        Queue queue = new ActiveMQQueue("ranked." + name);
        send(session, queue, "usual");
        session.createProducer(queue).send(session.createTextMessage("high"), DeliveryMode.PERSISTENT, 9, 0);
        expect(session.createConsumer(queue), "high", "usual");
    }

    public void aMessageExpiresBehindTheHeadAndIsSelectedByItsCause() throws Exception {
        Session session = session();
        Queue queue = new ActiveMQQueue("scanned." + name);
        send(session, queue, "stays");
        Message late = session.createTextMessage("late");
        session.createProducer(queue).send(late, DeliveryMode.PERSISTENT, 4, 300);
        String selector = "dlqDeliveryFailureCause LIKE '%xpired%' AND originalExpiration = " + late.getJMSExpiration();
        expect(session.createConsumer(DLQ, selector), "late");
        equal(List.of("stays"), browse(session, queue, null));
    }

    public void aSlowSubscriberLosesItsOldestMessagesUnlessItIsDurable() throws Exception {
        Session session = session(Session.AUTO_ACKNOWLEDGE, "jms.clientID=" + name);
        Topic topic = new ActiveMQTopic("slow." + name);
        MessageConsumer slow = session.createConsumer(topic), durable = session.createDurableSubscriber(topic, name);
        send(session, topic, "a", name, "c", "d", "e");
        expect(session.createConsumer(DLQ, "text IN ('" + name + "', 'c')"), name, "c");
        expect(slow, "a", "d", "e");
        awaitPrefetched(durable, 2);
        expect(durable, "a", name, "c", "d", "e");
    }

    public void aSelectorAwareQueueGetsOnlyWhatItsConsumersSelect() throws Exception {
        Session session = session();
        Topic topic = new ActiveMQTopic("VirtualTopic." + name);
        Queue queue = new ActiveMQQueue("Consumer.A.VirtualTopic." + name);
        MessageConsumer selective = session.createConsumer(queue, "text = 'wanted'");
        send(session, topic, "other", "wanted");
        expect(selective, "wanted");
        selective.close();
        send(session, topic, "wanted");
        MessageConsumer any = session.createConsumer(queue);
        send(session, topic, "last");
        expect(any, "last");
    }
}
