import java.util.ArrayList;
import java.util.List;
import javax.jms.*;
import org.apache.activemq.ActiveMQConnectionFactory;

/** A client at each of two members of a mesh, which share the queue "jobs". */
public class Mesh extends Jms {
    /** A session at the other member. */
    private Session other() throws Exception {
        var factory = new ActiveMQConnectionFactory("guest", "guest", ask("other"));
        factory.setTrustAllPackages(true);
        return started(factory.createConnection()).createSession(false, Session.AUTO_ACKNOWLEDGE);
    }

    public void repliesReachTemporaryDestinations() throws Exception {
        Session client = session(), server = other();
        Queue queue = client.createQueue("jobs");
        MessageConsumer requests = server.createConsumer(queue);
        for (Destination temporary : List.of(client.createTemporaryQueue(), client.createTemporaryTopic())) {
            MessageConsumer replies = client.createConsumer(temporary);
            Message request = client.createTextMessage("ask");
            request.setJMSReplyTo(temporary);
            client.createProducer(queue).send(request);

            Message got = expect(requests, "ask"), reply = server.createTextMessage("answer");
            equal(temporary, got.getJMSReplyTo());
            reply.setJMSCorrelationID(got.getJMSMessageID());
            reply.setShortProperty("short", (short) 2);
            server.createProducer(got.getJMSReplyTo()).send(reply, DeliveryMode.PERSISTENT, 4, 600_000);

            got = expect(replies, "answer");
            equal(request.getJMSMessageID(), got.getJMSCorrelationID());
            equal(temporary, got.getJMSDestination());
            equal(reply.getJMSExpiration(), got.getJMSExpiration());
            equal((short) 2, got.getObjectProperty("short"));
        }
    }

    public void typesHeadersAndSelectorsSurviveAHop() throws Exception {
        Session sender = session(), receiver = other();
        Queue queue = sender.createQueue("jobs");
        List<Object> values = List.of((byte) 1, (short) 2, 3, 4L, 5f, 6d, true, "text");
        MapMessage map = sender.createMapMessage();
        for (Object value : values) {
            map.setObject(value.getClass().getSimpleName(), value);
            map.setObjectProperty(value.getClass().getSimpleName(), value);
        }
        ObjectMessage object = sender.createObjectMessage(new ArrayList<>(values));
        object.setLongProperty("Long", 4);
        send(sender, queue, "not selected");
        MessageProducer producer = sender.createProducer(queue);
        producer.send(map, DeliveryMode.PERSISTENT, 4, 600_000);
        producer.send(object);

        MessageConsumer consumer = receiver.createConsumer(queue, "Long = 4");
        MapMessage got = (MapMessage) receive(consumer);
        for (Object value : values) {
            equal(value, got.getObject(value.getClass().getSimpleName()));
            equal(value, got.getObjectProperty(value.getClass().getSimpleName()));
        }
        equal(map.getJMSMessageID(), got.getJMSMessageID());
        equal(map.getJMSTimestamp(), got.getJMSTimestamp());
        equal(map.getJMSExpiration(), got.getJMSExpiration());
        equal(queue, got.getJMSDestination());
        equal(false, got.getJMSRedelivered());
        equal(values, ((ObjectMessage) receive(consumer)).getObject());
        equal(List.of("not selected"), browse(sender, queue, null));
    }
}
