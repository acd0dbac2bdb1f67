import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.TreeMap;
import javax.jms.BytesMessage;
import javax.jms.Connection;
import javax.jms.DeliveryMode;
import javax.jms.Destination;
import javax.jms.JMSException;
import javax.jms.MapMessage;
import javax.jms.Message;
import javax.jms.MessageConsumer;
import javax.jms.MessageEOFException;
import javax.jms.MessageProducer;
import javax.jms.ObjectMessage;
import javax.jms.Session;
import javax.jms.StreamMessage;
import javax.jms.TextMessage;
import javax.jms.Topic;
import org.apache.activemq.ActiveMQConnectionFactory;
import org.apache.activemq.command.ActiveMQDestination;
import org.apache.activemq.command.ActiveMQMessage;

/**
 * JMS clients for tests of moves. Each prints a line for every message that was confirmed or
 * received: its label, whether it is marked as a duplicate, the time, and all that it contains.
 *
 * <pre>
 * send URL DESTINATION LABEL COUNT [PROPERTY=VALUE...]   in transactions of 500
 * live URL DESTINATION LABEL                             until standard input ends; reconnects
 * receive URL DESTINATION QUIET_MS [CLIENT_ID NAME SELECTOR]
 * </pre>
 */
public class Traffic {
    private static final String MARKER = "x-isthmus-possible-duplicate";

    private final String url;
    private final Destination destination;

    private Traffic(String url, String destination) {
        this.url = url;
        this.destination =
            ActiveMQDestination.createDestination(destination, ActiveMQDestination.QUEUE_TYPE);
    }

    public static void main(String[] a) throws Exception {
        org.apache.log4j.BasicConfigurator.configure(new org.apache.log4j.varia.NullAppender());
        Traffic traffic = new Traffic(a[1], a[2]);
        List<String> rest = Arrays.asList(a).subList(4, a.length);
        switch (a[0]) {
            case "send" -> traffic.send(a[3], Integer.parseInt(a[4]), rest.subList(1, rest.size()));
            case "live" -> traffic.live(a[3]);
            default -> traffic.receive(Long.parseLong(a[3]), rest);
        }
        System.exit(0);
    }

    private Connection connect() throws JMSException {
        ActiveMQConnectionFactory factory = new ActiveMQConnectionFactory("guest", "guest", url);
        factory.setTrustAllPackages(true);
        return factory.createConnection();
    }

    private static Message message(Session session, String label, int n) throws JMSException {
        String text = label + " " + n + " é\u20ac\ud83d\ude00\0" + "x".repeat(n % 997 == 0 ? 70_000 : n % 300);
        Message message = switch (n % 7) {
            case 0 -> session.createTextMessage(text);
            case 1 -> session.createBytesMessage();
            case 2 -> session.createMapMessage();
            case 3 -> session.createStreamMessage();
            case 4 -> session.createObjectMessage(text);
            case 5 -> session.createTextMessage(null);
            default -> session.createMessage();
        };
        if (message instanceof BytesMessage bytes) {
            bytes.writeBytes(text.getBytes());
        } else if (message instanceof MapMessage map) {
            // The client itself garbles other characters in a map.
            map.setString("text", text.replaceAll("[^ -\u20ac]", ""));
            map.setShort("short", (short) n);
            map.setBytes("bytes", new byte[] {(byte) n, -1});
        } else if (message instanceof StreamMessage stream) {
            stream.writeChar('c');
            stream.writeLong(n);
        }
        message.setStringProperty("label", label);
        message.setIntProperty("n", n);
        message.setLongProperty("long", n);
        message.setByteProperty("byte", (byte) n);
        message.setFloatProperty("float", n / 3f);
        if (n % 3 == 0) {
            message.setJMSType("type " + n);
            message.setJMSCorrelationID("correlation " + n);
            message.setJMSReplyTo(n % 2 == 0 ? session.createTopic("r.t") : session.createQueue("r.q"));
            message.setStringProperty("JMSXGroupID", "group " + n % 5);
            message.setIntProperty("JMSXGroupSeq", n + 1);
        }
        return message;
    }

    private static void publish(MessageProducer producer, Message message, int n) throws JMSException {
        producer.send(message, DeliveryMode.PERSISTENT, n % 10, n % 4 == 0 ? 86_400_000 : 0);
    }

    private void send(String label, int count, List<String> properties) throws JMSException {
        Connection connection = connect();
        Session session = connection.createSession(true, Session.SESSION_TRANSACTED);
        MessageProducer producer = session.createProducer(destination);
        for (int n = 0; n < count; n++) {
            Message message = message(session, label, n);
            for (String property : properties) {
                String[] pair = property.split("=", 2);
                message.setStringProperty(pair[0], pair[1]);
            }
            publish(producer, message, n);
            print(message);
            if (n % 500 == 499) {
                session.commit();
            }
        }
        session.commit();
        connection.close();
    }

    private void live(String label) throws Exception {
        Thread input = new Thread(() -> new java.util.Scanner(System.in).hasNextLine());
        input.start();
        int n = 0;
        while (input.isAlive()) {
            try {
                Connection connection = connect();
                Session session = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
                MessageProducer producer = session.createProducer(destination);
                while (input.isAlive()) {
                    Message message = message(session, label, n);
                    publish(producer, message, n++);
                    print(message);
                    Thread.sleep(20);
                }
                connection.close();
            } catch (JMSException lost) {
                Thread.sleep(200);
            }
        }
    }

    private void receive(long quietMs, List<String> durable) throws JMSException {
        Connection connection = connect();
        if (!durable.isEmpty()) {
            connection.setClientID(durable.get(0));
        }
        connection.start();
        Session session = connection.createSession(false, Session.DUPS_OK_ACKNOWLEDGE);
        MessageConsumer consumer = durable.isEmpty()
            ? session.createConsumer(destination)
            : session.createDurableSubscriber((Topic) destination, durable.get(1), durable.get(2), false);
        for (Message message; (message = consumer.receive(quietMs)) != null;) {
            print(message);
        }
        connection.close();
    }

    private static String typed(Object value) {
        if (value instanceof byte[] bytes) {
            return Arrays.toString(bytes);
        }
        return value == null ? "null" : value.getClass().getSimpleName() + " " + value.hashCode();
    }

    private static Object body(Message message) throws JMSException {
        List<Object> parts = new ArrayList<>();
        if (message instanceof TextMessage text) {
            parts.add(typed(text.getText()));
        } else if (message instanceof ObjectMessage object) {
            parts.add(typed(object.getObject()));
        } else if (message instanceof BytesMessage bytes) {
            bytes.reset();
            byte[] all = new byte[(int) bytes.getBodyLength()];
            bytes.readBytes(all);
            parts.add(Arrays.hashCode(all));
        } else if (message instanceof MapMessage map) {
            for (String name : List.of("text", "short", "bytes")) {
                parts.add(typed(map.getObject(name)));
            }
        } else if (message instanceof StreamMessage stream) {
            stream.reset();
            try {
                while (true) {
                    parts.add(typed(stream.readObject()));
                }
            } catch (MessageEOFException end) {
                return parts;
            }
        }
        return parts;
    }

    private static void print(Message m) throws JMSException {
        TreeMap<String, String> properties = new TreeMap<>();
        for (Object name : Collections.list((java.util.Enumeration<?>) m.getPropertyNames())) {
            properties.put((String) name, typed(m.getObjectProperty((String) name)));
        }
        boolean isMarked = properties.remove(MARKER) != null;
        // Moves of topics add it, to recognise echoes.
        properties.remove("x-isthmus-path");
        // After a crash, Isthmus counts its whole backlog as delivered once.
        properties.remove("JMSXDeliveryCount");
        properties.remove("redeliveryDelay");
        ActiveMQMessage own = (ActiveMQMessage) m;
        List<Object> content = Arrays.asList(
            m.getClass().getSimpleName(), body(m), m.getJMSMessageID(), m.getJMSDestination(),
            m.getJMSTimestamp(), m.getJMSExpiration(), m.getJMSPriority(), m.getJMSDeliveryMode(),
            m.getJMSType(), m.getJMSCorrelationID(), m.getJMSReplyTo(), own.getGroupID(),
            own.getGroupSequence(), properties);
        if (m.propertyExists("dlqDeliveryFailureCause")) {
            content = Arrays.asList(content, "from " + own.getOriginalDestination());
        }
        System.out.println(m.getStringProperty("label") + "\t" + m.getIntProperty("n") + "\t" + isMarked
            + "\t" + System.currentTimeMillis() + "\t" + content);
    }
}
