import java.util.List;
import javax.jms.*;
import org.apache.activemq.command.ActiveMQTopic;

/** Subscribers of topics. */
public class Topics extends Jms {
    private final Topic topic = new ActiveMQTopic(name + ".a");

    public void wildcardsSelectorsAndNoLocal() throws Exception {
        Session session = session();
        MessageConsumer all = session.createConsumer(session.createTopic(name + ".>," + name + ".*"));
        MessageConsumer selected = session.createConsumer(topic, "text <> 'one'");
        MessageConsumer remote = session.createConsumer(topic, null, true);
        send(session, session.createQueue(name + "," + topic), "one", "two");
        send(session(), topic, "three");
        equal(topic, expect(all, "one", "two", "three").getJMSDestination());
        expect(selected, "two", "three");
        expect(remote, "three");
        equal(List.of("one", "two"), browse(session, session.createQueue(name), null));
    }

    public void durableSubscriptions() throws Exception {
        String id = "jms.clientID=" + name, selector = "text LIKE 'k%'";
        session(Session.AUTO_ACKNOWLEDGE, id).createDurableSubscriber(topic, "s", selector, false);
        closeAll();
        Session other = session();
        send(other, topic, "dropped", "kept", "kept too");
        Session session = session(Session.AUTO_ACKNOWLEDGE, id);
        MessageConsumer subscriber = session.createDurableSubscriber(topic, "s", selector, false);
        expect(subscriber, "kept");
        refused(JMSException.class, "use", () -> session.createDurableSubscriber(topic, "s", selector, false));
        refused(JMSException.class, "in use", () -> session.unsubscribe("s"));
        subscriber.close();
        subscriber = session.createDurableSubscriber(topic, "s");
        send(other, topic, "anew");
        expect(subscriber, "anew");
        subscriber.close();
        session.unsubscribe("s");
        refused(InvalidDestinationException.class, "subscription", () -> session.unsubscribe("s"));
    }

    public void aSubscriptionStoresOnlyWhatItSelects() throws Exception {
        Session session = session(Session.AUTO_ACKNOWLEDGE, "jms.clientID=" + name);
        session.createDurableSubscriber(topic, "s", "text = 'kept'", false).close();
        send(session, topic, "dropped", "kept");
        equal(List.of("kept"), browse(session, session.createQueue("jms-subscription-" + name + ":s"), null));
    }

    public void virtualTopics() throws Exception {
        Session session = session(Session.AUTO_ACKNOWLEDGE, "jms.prefetchPolicy.all=0");
        Queue a = session.createQueue("Consumer.A.VirtualTopic." + name);
        Queue b = session.createQueue("Consumer.B.VirtualTopic." + name);
        MessageConsumer one = session.createConsumer(a), two = session.createConsumer(a);
        session.createConsumer(b).close();
        send(session, session.createTopic("VirtualTopic." + name), "1", "2");
        equal(a, expect(one, "1").getJMSDestination());
        expect(two, "2");
        expect(session.createConsumer(b), "1", "2");
    }
}
