import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import javax.jms.*;
import org.apache.activemq.ActiveMQConnection;
import org.apache.activemq.ActiveMQMessageConsumer;
import org.apache.activemq.advisory.AdvisorySupport;
import org.apache.activemq.advisory.ConsumerEventSource;
import org.apache.activemq.advisory.DestinationSource;
import org.apache.activemq.advisory.ProducerEventSource;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.command.ActiveMQDestination;
import org.apache.activemq.command.ActiveMQMessage;
import org.apache.activemq.command.ActiveMQQueue;
import org.apache.activemq.command.ActiveMQTextMessage;
import org.apache.activemq.command.ActiveMQTopic;
import org.apache.activemq.command.ConnectionInfo;
import org.apache.activemq.command.ConsumerInfo;
import org.apache.activemq.command.DestinationInfo;
import org.apache.activemq.command.ProducerInfo;
import org.apache.activemq.command.RemoveInfo;

/** Advisory topics and the destinations of the statistics plugin. */
public class Advisories extends Jms {
    static final String STATISTICS = "ActiveMQ.Statistics.";
    static final String END_OF_LIST = STATISTICS + "Destination.List.End.With.Null";
    static final String COUNTS = "brokerId:String brokerName:String size:Long enqueueCount:Long dequeueCount:Long"
            + " dispatchCount:Long expiredCount:Long inflightCount:Long messagesCached:Long consumerCount:Long"
            + " producerCount:Long averageMessageSize:Long memoryPercentUsage:Integer memoryUsage:Long"
            + " memoryLimit:Long averageEnqueueTime:Double maxEnqueueTime:Double minEnqueueTime:Double";

    final ActiveMQQueue queue = new ActiveMQQueue(name);
    final ActiveMQTopic topic = new ActiveMQTopic(name);

    /** ActiveMQ reads the statistics of subscriptions from JMX. */
    @Override
    void configure(BrokerService broker) {
        broker.setUseJmx(true);
        broker.getManagementContext().setCreateConnector(false);
    }

    MessageConsumer watch(String advisories) throws JMSException {
        return session().createConsumer(new ActiveMQTopic(advisories.replace("~", "ActiveMQ.Advisory.")));
    }

    static <T> T structure(Class<T> kind, Message advisory) {
        return kind.cast(((ActiveMQMessage) advisory).getDataStructure());
    }

    static <T> T next(BlockingQueue<T> events) throws InterruptedException {
        return events.poll(PATIENCE_MS, TimeUnit.MILLISECONDS);
    }

    public void destinationSourceFollowsDestinations() throws Exception {
        Session session = session();
        send(session, queue, "a");
        session.createConsumer(topic);
        TemporaryQueue early = session.createTemporaryQueue();
        // On a started connection, the client may hold back an advisory that arrives while it sets
        // the source's next listener.
        ActiveMQConnection connection = (ActiveMQConnection) factory("").createConnection();
        DestinationSource source = connection.getDestinationSource();
        started(connection);
        eventually(() -> source.getQueues().contains(queue) && source.getTopics().contains(topic));
        eventually(() -> source.getTemporaryQueues().contains(early));

        ActiveMQQueue late = new ActiveMQQueue(name + ".late");
        send(session, late, "b");
        TemporaryTopic temporary = session.createTemporaryTopic();
        eventually(() -> source.getQueues().contains(late) && source.getTemporaryTopics().contains(temporary));
        connection.destroyDestination(late);
        early.delete();
        temporary.delete();
        eventually(() -> !source.getQueues().contains(late) && !source.getTemporaryQueues().contains(early));
        eventually(() -> !source.getTemporaryTopics().contains(temporary));
        equal(false, source.getQueues().stream().anyMatch(each -> each.toString().contains("subscription")));
    }

    public void consumerEventSourceCountsConsumers() throws Exception {
        for (Destination destination : List.of(queue, topic)) {
            Connection first = connect("");
            first.createSession(false, Session.AUTO_ACKNOWLEDGE).createConsumer(destination);
            BlockingQueue<String> events = new LinkedBlockingQueue<>();
            ConsumerEventSource source = new ConsumerEventSource(connect(""), destination);
            source.setConsumerListener(event -> events.add(event.isStarted() + " " + event.getConsumerCount()));
            source.start();
            equal("true 1", next(events));
            MessageConsumer second = session().createConsumer(destination);
            equal("true 2", next(events));
            second.close();
            equal("false 1", next(events));
            first.close();
            equal("false 0", next(events));
        }
    }

    public void producerEventSourceCountsProducers() throws Exception {
        for (Destination destination : List.of(queue, topic)) {
            Session first = session();
            first.createProducer(destination);
            BlockingQueue<String> events = new LinkedBlockingQueue<>();
            ProducerEventSource source = new ProducerEventSource(connect(""), destination);
            source.setProducerListener(event -> events.add(event.isStarted() + " " + event.getProducerCount()));
            source.start();
            equal("true 1", next(events));
            MessageProducer second = session().createProducer(destination);
            equal("true 2", next(events));
            second.close();
            equal("false 1", next(events));
            first.close();
            equal("false 0", next(events));
        }
    }

    public void structuresDescribeConsumersAndProducers() throws Exception {
        MessageConsumer advisories = watch("~Consumer.Topic." + name + ",~Producer.Topic." + name);
        Connection connection = factory("jms.prefetchPolicy.all=7&jms.clientID=" + name).createConnection();
        Session session = started(connection).createSession(false, Session.AUTO_ACKNOWLEDGE);
        var consumer = (ActiveMQMessageConsumer) session.createDurableSubscriber(topic, "a:b", "n > 1", true);
        Message advisory = receive(advisories);
        equal("Advisory", advisory.getJMSType());
        equal(AdvisorySupport.getConsumerAdvisoryTopic((Destination) topic), advisory.getJMSDestination());
        equal(1, advisory.getObjectProperty("consumerCount"));
        equal(true, advisory.propertyExists("originBrokerName") && advisory.propertyExists("originBrokerId"));
        ConsumerInfo info = structure(ConsumerInfo.class, advisory);
        equal(List.of(consumer.getConsumerId(), topic), List.of(info.getConsumerId(), info.getDestination()));
        equal(List.of(7, "n > 1"), List.of(info.getPrefetchSize(), info.getSelector()));
        equal(List.of("a:b", true), List.of(info.getSubscriptionName(), info.isNoLocal()));

        MessageProducer producer = session.createProducer(topic);
        ProducerInfo opened = structure(ProducerInfo.class, receive(advisories));
        equal(consumer.getConsumerId().getParentId(), opened.getProducerId().getParentId());
        equal(topic, opened.getDestination());
        producer.close();
        equal(opened.getProducerId(), structure(RemoveInfo.class, receive(advisories)).getObjectId());
        consumer.close();
        equal(info.getConsumerId(), structure(RemoveInfo.class, receive(advisories)).getObjectId());
    }

    public void wildcardsAndSelectorsApply() throws Exception {
        Topic wildcard = new ActiveMQTopic("ActiveMQ.Advisory.Consumer.Queue." + name + ".>");
        MessageConsumer advisories = session().createConsumer(wildcard, "consumerCount = 2");
        Session session = session();
        for (String suffix : List.of(".a", "", "x", "x", ".b.c", ".b.c")) {
            session.createConsumer(new ActiveMQQueue(name + suffix));
        }
        ActiveMQDestination found = structure(ConsumerInfo.class, receive(advisories)).getDestination();
        equal(new ActiveMQQueue(name + ".b.c"), found);
    }

    public void temporaryQueuesAndTheirConsumers() throws Exception {
        MessageConsumer destinations = watch("~TempQueue");
        Session session = session();
        TemporaryQueue temporary = session.createTemporaryQueue();
        DestinationInfo info;
        do {
            info = structure(DestinationInfo.class, receive(destinations));
        } while (!info.getDestination().equals(temporary));
        equal(true, info.isAddOperation());
        MessageConsumer consumers = session().createConsumer(AdvisorySupport.getConsumerAdvisoryTopic(temporary));
        MessageConsumer consumer = session.createConsumer(temporary);
        equal(temporary, structure(ConsumerInfo.class, receive(consumers)).getDestination());
        consumer.close();
        equal(0, receive(consumers).getIntProperty("consumerCount"));
        temporary.delete();
        info = structure(DestinationInfo.class, receive(destinations));
        equal(List.of(temporary, true), List.of(info.getDestination(), info.isRemoveOperation()));
    }

    public void connectionsComeAndGo() throws Exception {
        Connection early = started(factory("jms.clientID=" + name).createConnection());
        MessageConsumer advisories = watch("~Connection");
        Connection late = started(factory("jms.clientID=" + name + "-late").createConnection());
        for (Connection connection : List.of(early, late)) {
            ConnectionInfo sent = ((ActiveMQConnection) connection).getConnectionInfo();
            Object found;
            do {
                found = structure(Object.class, receive(advisories));
            } while (!(found instanceof ConnectionInfo)
                    || !((ConnectionInfo) found).getConnectionId().equals(sent.getConnectionId()));
            ConnectionInfo info = (ConnectionInfo) found;
            equal(List.of(sent.getClientId(), "guest", ""), List.of(info.getClientId(), info.getUserName(), info.getPassword()));
        }
        Object id = ((ActiveMQConnection) late).getConnectionInfo().getConnectionId();
        late.close();
        Object found;
        do {
            found = structure(Object.class, receive(advisories));
        } while (!(found instanceof RemoveInfo) || !((RemoveInfo) found).getObjectId().equals(id));
    }

    public void expiredMessagesAndDeadLetters() throws Exception {
        MessageConsumer expired = watch("~Expired.Queue." + name);
        MessageConsumer dead = watch("~MessageDLQd.Queue." + name);
        Session session = session(Session.SESSION_TRANSACTED, "jms.redeliveryPolicy.maximumRedeliveries=0");
        TextMessage brief = session.createTextMessage("secret");
        brief.setShortProperty("n", (short) 5);
        brief.setJMSCorrelationID("é");
        session.createProducer(queue).send(brief, DeliveryMode.NON_PERSISTENT, 6, 1);
        TextMessage poison = session.createTextMessage("poison");
        session.createProducer(queue).send(poison);
        session.commit();
        Thread.sleep(20);
        expect(session.createConsumer(queue), "poison");
        session.rollback();

        Message advisory = receive(expired);
        equal(brief.getJMSMessageID(), advisory.getStringProperty("orignalMessageId"));
        ActiveMQTextMessage original = structure(ActiveMQTextMessage.class, advisory);
        equal(List.of(brief.getJMSMessageID(), queue), List.of(original.getJMSMessageID(), original.getJMSDestination()));
        equal(List.of("é", 6), List.of(original.getJMSCorrelationID(), original.getJMSPriority()));
        equal((short) 5, original.getObjectProperty("n"));
        equal(null, original.getText());
        equal(poison.getJMSMessageID(), structure(Message.class, receive(dead)).getJMSMessageID());
    }

    public void durableSubscriptionsAreRefused() throws Exception {
        Session session = session(Session.AUTO_ACKNOWLEDGE, "jms.clientID=" + name);
        Topic advisories = AdvisorySupport.getConnectionAdvisoryTopic();
        refused(JMSException.class, "durable", () -> session.createDurableSubscriber(advisories, "s"));
    }

    /** Sends a request, and returns the consumer of its replies. */
    MessageConsumer request(Destination to, String... flags) throws JMSException {
        Session session = session();
        Message request = session.createMessage();
        request.setJMSReplyTo(session.createTemporaryQueue());
        request.setJMSCorrelationID(name);
        for (String flag : flags) {
            request.setBooleanProperty(flag, true);
        }
        MessageConsumer replies = session.createConsumer(request.getJMSReplyTo());
        session.createProducer(to).send(request);
        return replies;
    }

    static Map<String, Object> entries(Message reply) throws JMSException {
        Map<String, Object> entries = new TreeMap<>();
        for (var keys = ((MapMessage) reply).getMapNames(); keys.hasMoreElements(); ) {
            String key = (String) keys.nextElement();
            entries.put(key, ((MapMessage) reply).getObject(key));
        }
        return entries;
    }

    static void hasTypes(String expected, Map<String, Object> entries) {
        List<String> wanted = new ArrayList<>(List.of(expected.split(" "))), found = new ArrayList<>();
        entries.forEach((key, value) -> found.add(key + ":" + (value == null ? null : value.getClass().getSimpleName())));
        Collections.sort(wanted);
        Collections.sort(found);
        equal(wanted, found);
    }

    static List<Object> values(Map<String, Object> entries, String keys) {
        List<Object> values = new ArrayList<>();
        for (String key : keys.split(" ")) {
            values.add(entries.get(key));
        }
        return values;
    }

    public void statisticsOfAQueue() throws Exception {
        Session session = session(Session.CLIENT_ACKNOWLEDGE, "jms.sendAcksAsync=false");
        send(session, queue, "a", "b", "c");
        MessageConsumer consumer = session.createConsumer(queue);
        expect(consumer, "a").acknowledge();
        expect(consumer, "b", "c");
        session.createProducer(queue);
        Message reply = receive(request(new ActiveMQQueue(STATISTICS + "Destination." + name)));
        equal(List.of(name, "Advisory"), List.of(reply.getJMSCorrelationID(), reply.getJMSType()));
        Map<String, Object> entries = entries(reply);
        hasTypes(COUNTS + " destinationName:String", entries);
        equal(List.of("queue://" + name, 2L, 3L, 1L), values(entries, "destinationName size enqueueCount dequeueCount"));
        equal(List.of(3L, 2L, 1L, 1L), values(entries, "dispatchCount inflightCount consumerCount producerCount"));
    }

    public void statisticsWithWildcardsEndWithAnEmptyMessage() throws Exception {
        Session session = session();
        send(session, new ActiveMQQueue(name + ".a"), "1");
        send(session, new ActiveMQQueue(name + ".b.c"), "1", "2");
        session.createConsumer(new ActiveMQTopic(name + ".t"));
        String all = STATISTICS + "Destination." + name + ".>";
        String first = STATISTICS + "Destination.Include.First.Message.Timestamp";
        MessageConsumer replies = request(new ActiveMQQueue(all), END_OF_LIST, first);
        Map<Object, Object> sizes = new TreeMap<>();
        for (Map<String, Object> entries; !(entries = entries(receive(replies))).isEmpty(); ) {
            sizes.put(entries.get("destinationName"), entries.get("size"));
            equal(true, Math.abs((Long) entries.get("firstMessageTimestamp") - System.currentTimeMillis()) < 100_000);
        }
        equal(Map.of("queue://" + name + ".a", 1L, "queue://" + name + ".b.c", 2L), sizes);

        replies = request(new ActiveMQTopic(STATISTICS + "Destination." + name + ".t" + END_OF_LIST));
        equal(List.of("topic://" + name + ".t", 1L), values(entries(receive(replies)), "destinationName consumerCount"));
        equal(Map.of(), entries(receive(replies)));
    }

    public void statisticsOfTheBroker() throws Exception {
        send(session(), queue, "a");
        Map<String, Object> entries = entries(receive(request(new ActiveMQTopic(STATISTICS + "Broker"))));
        hasTypes(COUNTS + " storePercentUsage:Integer storeUsage:Long storeLimit:Long tempPercentUsage:Integer"
                + " tempUsage:Long tempLimit:Long openwire:String stomp:String ssl:String stomp+ssl:String vm:String"
                + " dataDirectory:String", entries);
        equal(true, (Long) entries.get("size") >= 1);
    }

    public void statisticsOfSubscriptions() throws Exception {
        Session session = session(Session.CLIENT_ACKNOWLEDGE, "jms.prefetchPolicy.all=7&jms.clientID=" + name);
        MessageConsumer consumer = session.createConsumer(topic, "text = 'a'");
        send(session, topic, "a");
        expect(consumer, "a");
        MessageConsumer replies = request(new ActiveMQQueue(STATISTICS + "Subscription"));
        Map<String, Object> entries;
        do {
            entries = entries(receive(replies));
        } while (!name.equals(entries.get("destinationName")));
        hasTypes("brokerId:String brokerName:String destinationName:String clientId:String connectionId:String"
                + " sessionId:Long selector:String enqueueCounter:Long dequeueCounter:Long dispatchedCounter:Long"
                + " dispatchedQueueSize:Long prefetchSize:Integer maximumPendingMessageLimit:Integer"
                + " exclusive:Boolean retroactive:Boolean slowConsumer:Boolean", entries);
        equal(List.of(name, "text = 'a'", 7, 1L), values(entries, "clientId selector prefetchSize dispatchedCounter"));
    }
}
