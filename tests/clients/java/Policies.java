import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import javax.jms.*;
import org.apache.activemq.RedeliveryPolicy;
import org.apache.activemq.broker.BrokerPlugin;
import org.apache.activemq.broker.BrokerRegistry;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.broker.region.DestinationInterceptor;
import org.apache.activemq.broker.region.policy.*;
import org.apache.activemq.broker.region.virtual.*;
import org.apache.activemq.broker.util.RedeliveryPlugin;
import org.apache.activemq.command.ActiveMQMessage;
import org.apache.activemq.command.ActiveMQQueue;
import org.apache.activemq.command.ActiveMQTopic;

/**
 * What activemq.xml configures. ActiveMQ is set up by {@link #configure}, and Isthmus by the policies
 * in test_jms_policies.py.
 */
public class Policies extends Jms {
    private static final Queue DLQ = new ActiveMQQueue("ActiveMQ.DLQ");
    private static final String NO_REDELIVERY = "jms.redeliveryPolicy.maximumRedeliveries=0";

    @Override
    void configure(BrokerService broker) throws JMSException {
        IndividualDeadLetterStrategy individual = new IndividualDeadLetterStrategy();
        individual.setQueuePrefix("DLQ.");
        individual.setTopicPrefix("DLQ.Topic.");
        SharedDeadLetterStrategy shared = new SharedDeadLetterStrategy();
        shared.setDeadLetterQueue(new ActiveMQQueue("DEAD"));
        shared.setProcessExpired(false);
        shared.setProcessNonPersistent(true);
        PolicyEntry ofQueues = new PolicyEntry(), ofTopics = new PolicyEntry();
        PolicyEntry sharing = new PolicyEntry(), idle = new PolicyEntry();
        ofQueues.setQueue("own.>");
        ofQueues.setDeadLetterStrategy(individual);
        ofTopics.setTopic("own.>");
        ofTopics.setDeadLetterStrategy(individual);
        sharing.setQueue("shared.>");
        sharing.setDeadLetterStrategy(shared);
        idle.setQueue("idle.>");
        idle.setGcInactiveDestinations(true);
        idle.setInactiveTimeoutBeforeGC(1000);
        PolicyMap policies = new PolicyMap();
        policies.setPolicyEntries(List.of(ofQueues, ofTopics, sharing, idle));
        broker.setDestinationPolicy(policies);
        broker.setSchedulePeriodForDestinationPurge(200);

        RedeliveryPolicy retries = new RedeliveryPolicy();
        retries.setMaximumRedeliveries(2);
        retries.setInitialRedeliveryDelay(1000);
        retries.setRedeliveryDelay(1000);
        retries.setUseExponentialBackOff(true);
        retries.setBackOffMultiplier(1.5);
        RedeliveryPlugin plugin = new RedeliveryPlugin();
        plugin.getRedeliveryPolicyMap().put(new ActiveMQQueue("retried.>"), retries);
        List<BrokerPlugin> plugins = new ArrayList<>(Arrays.asList(broker.getPlugins()));
        plugins.add(plugin);
        broker.setPlugins(plugins.toArray(new BrokerPlugin[0]));
        broker.setDestinationInterceptors(new DestinationInterceptor[] {virtualDestinations()});
    }

    private static VirtualDestinationInterceptor virtualDestinations() throws JMSException {
        VirtualTopic usual = new VirtualTopic(), renamed = new VirtualTopic();
        usual.setName("VirtualTopic.>");
        renamed.setName("events.>");
        renamed.setPrefix("Group.*.");
        FilteredDestination some = new FilteredDestination();
        some.setQueue("orders.big");
        some.setSelector("text LIKE 'big%'");
        CompositeQueue orders = new CompositeQueue(), chained = new CompositeQueue();
        orders.setName("orders");
        orders.setForwardTo(List.of(new ActiveMQQueue("orders.all"), some, new ActiveMQTopic("orders.seen")));
        chained.setName("chained");
        chained.setForwardOnly(false);
        chained.setForwardTo(List.of(new ActiveMQTopic("news")));
        CompositeTopic news = new CompositeTopic();
        news.setName("news");
        news.setForwardTo(List.of(new ActiveMQQueue("news.archive")));
        VirtualDestinationInterceptor all = new VirtualDestinationInterceptor();
        all.setVirtualDestinations(new VirtualDestination[] {usual, renamed, orders, chained, news});
        return all;
    }

    private static Queue queue(String name) {
        return new ActiveMQQueue(name);
    }

    private Session failing() throws JMSException {
        return session(Session.SESSION_TRANSACTED, NO_REDELIVERY + "&jms.clientID=" + name);
    }

    private static Message put(Session session, Destination to, String text, int mode, long ttlMs)
            throws JMSException {
        Message message = session.createTextMessage(text);
        message.setStringProperty("text", text);
        session.createProducer(to).send(message, mode, 4, ttlMs);
        if (session.getTransacted()) {
            session.commit();
        }
        return message;
    }

    private static void poison(Session session, MessageConsumer consumer, Destination to, String text, int mode)
            throws JMSException {
        put(session, to, text, mode, 0);
        expect(consumer, text);
        session.rollback();
    }

    private static boolean exists(String queue) throws Exception {
        return ask("exists " + queue).equals("True");
    }

    public void eachQueueHasItsOwnDeadLetterQueue() throws Exception {
        Session session = failing(), plain = session();
        Queue own = queue("own." + name);
        Message expired = put(plain, own, "expired", DeliveryMode.PERSISTENT, 50);
        Thread.sleep(100);
        MessageConsumer consumer = session.createConsumer(own);
        MessageConsumer dead = plain.createConsumer(queue("DLQ.own." + name));
        equal(null, consumer.receive(100));
        Message got = expect(dead, "expired");
        equal(expired.getJMSExpiration(), got.getObjectProperty("originalExpiration"));
        poison(session, consumer, own, "dropped", DeliveryMode.NON_PERSISTENT);
        poison(session, consumer, own, "kept", DeliveryMode.PERSISTENT);
        equal(own, ((ActiveMQMessage) expect(dead, "kept")).getOriginalDestination());
    }

    public void aSubscriptionsDeadLetterQueueIsNamedAfterItsTopic() throws Exception {
        Session session = failing();
        Topic topic = session.createTopic("own." + name);
        poison(session, session.createDurableSubscriber(topic, name), topic, "kept", DeliveryMode.PERSISTENT);
        expect(session().createConsumer(queue("DLQ.Topic.own." + name)), "kept");
    }

    public void aSharedDeadLetterQueueChoosesWhatItKeeps() throws Exception {
        Session session = failing();
        Queue shared = queue("shared." + name);
        put(session, shared, name, DeliveryMode.PERSISTENT, 50);
        Thread.sleep(100);
        poison(session, session.createConsumer(shared), shared, "kept", DeliveryMode.NON_PERSISTENT);
        expect(session().createConsumer(queue("DEAD")), "kept");
        equal(List.of(), browse(session(), DLQ, "text = '" + name + "'"));
    }

    public void poisonIsRetriedWithBackOffAndThenDeadLettered() throws Exception {
        // A failover client looks for duplicates.
        url = "failover:(" + url + ")";
        Session session = failing();
        Queue retried = queue("retried." + name);
        MessageConsumer consumer = session.createConsumer(retried);
        Message sent = put(session, retried, name, DeliveryMode.PERSISTENT, 0);
        int count = 0;
        long failedAt = 0;
        for (Long delay : new Long[] {null, 1000L, 1500L}) {
            Message got = expect(consumer, name);
            equal(sent.getJMSMessageID(), got.getJMSMessageID());
            equal(++count, got.getIntProperty("JMSXDeliveryCount"));
            equal(delay, got.getObjectProperty("redeliveryDelay"));
            // ActiveMQ's scheduler rounds the start down to a second.
            equal(true, delay == null || System.currentTimeMillis() - failedAt >= delay - 1000);
            failedAt = System.currentTimeMillis();
            session.rollback();
        }
        eventually(() -> !browse(session(), DLQ, "text = '" + name + "'").isEmpty());
        equal(null, consumer.receive(100));
    }

    public void onlyEmptyQueuesWithoutConsumersAreDeleted() throws Exception {
        Session session = session();
        String idle = "idle." + name;
        send(session, queue(idle + ".full"), "kept");
        session.createConsumer(queue(idle + ".used"));
        Message later = session.createTextMessage("later");
        later.setLongProperty("AMQ_SCHEDULED_DELAY", 4000);
        MessageProducer producer = session.createProducer(queue(idle + ".delayed"));
        producer.send(later);
        producer.close();
        session.createConsumer(queue(idle + ".empty")).close();
        equal(true, exists(idle + ".empty"));
        eventually(() -> !exists(idle + ".empty") && !exists(idle + ".delayed"));
        equal(true, exists(idle + ".used"));
        expect(session.createConsumer(queue(idle + ".full")), "kept");
        eventually(() -> exists(idle + ".delayed"));
        expect(session.createConsumer(queue(idle + ".delayed")), "later");
    }

    /** Answers the request "exists", in the JVM of ActiveMQ. */
    public final void tellIfQueueExists() throws Exception {
        var all = BrokerRegistry.getInstance().findFirst().getBroker().getDestinationMap();
        ask("answer " + all.containsKey(queue(ask("queue"))));
    }

    public void theQueueOfAVirtualTopicCollectsFromItsCreation() throws Exception {
        Session session = session();
        for (String[] names : new String[][] {{"Consumer.A.", "VirtualTopic."}, {"Group.A.", "events."}}) {
            Queue queue = queue(names[0] + names[1] + name);
            send(session, queue, "direct");
            send(session, session.createTopic(names[1] + name), "published");
            MessageConsumer consumer = session.createConsumer(queue);
            equal(queue, expect(consumer, "direct", "published").getJMSDestination());
            send(session, session.createTopic(names[1] + name), "once", "last");
            expect(consumer, "once", "last");
        }
    }

    public void aWildcardConsumerCollectsOnlyVirtualTopics() throws Exception {
        Session session = session();
        for (String topics : List.of("events." + name + ".>", "*." + name + ".*")) {
            Queue queue = queue("Group.W" + topics.length() + "." + topics);
            session.createConsumer(queue).close();
            send(session, session.createTopic("events." + name + ".a"), "offline");
            MessageConsumer consumer = session.createConsumer(queue);
            send(session, session.createTopic("plain." + name + ".a"), "not virtual");
            send(session, session.createTopic("events." + name + ".b"), "online");
            expect(consumer, "offline", "online");
        }
    }

    public void aCompositeQueueForwardsBySelector() throws Exception {
        Session session = session(), sending = session(Session.SESSION_TRANSACTED, "");
        Topic seen = session.createTopic("orders.seen");
        MessageConsumer subscriber = session.createConsumer(seen);
        send(sending, queue("orders"), "big, and rolled back");
        sending.rollback();
        send(sending, queue("orders"), "small", "big");
        sending.commit();
        Message copy = expect(session.createConsumer(queue("orders.all")), "small", "big");
        equal(queue("orders.all"), copy.getJMSDestination());
        equal(queue("orders"), ((ActiveMQMessage) copy).getOriginalDestination());
        expect(session.createConsumer(queue("orders.big")), "big");
        equal(seen, expect(subscriber, "small", "big").getJMSDestination());
        equal(List.of(), browse(session, queue("orders"), null));
    }

    public void compositeDestinationsAreChained() throws Exception {
        Session session = session();
        MessageConsumer subscriber = session.createConsumer(session.createTopic("news"));
        send(session, session.createTopic("news"), "first");
        send(session, queue("chained"), "second");
        Message later = session.createTextMessage("delayed");
        later.setLongProperty("AMQ_SCHEDULED_DELAY", 100);
        session.createProducer(queue("chained")).send(later);
        expect(session.createConsumer(queue("news.archive")), "first", "second", "delayed");
        expect(session.createConsumer(queue("chained")), "second", "delayed");
        equal(null, subscriber.receive(100));
    }
}
