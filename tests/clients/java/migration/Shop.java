import java.io.FileOutputStream;
import java.io.PrintStream;
import java.util.List;
import java.util.Scanner;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicReference;
import javax.jms.JMSException;
import javax.jms.MapMessage;
import javax.jms.Message;
import javax.jms.Session;
import javax.jms.TextMessage;
import org.apache.activemq.ActiveMQConnectionFactory;
import org.springframework.jms.JmsException;
import org.springframework.jms.connection.CachingConnectionFactory;
import org.springframework.jms.core.JmsTemplate;
import org.springframework.jms.listener.DefaultMessageListenerContainer;
import org.springframework.jms.listener.SessionAwareMessageListener;

/**
 * The services of tests/python/migrate/shop.py as a Spring application. The argument is the
 * service's name. It shuts down when standard input ends.
 */
public class Shop {
    static final List<String> QUEUES = List.of(System.getenv("SHOP_QUEUES").split(" "));
    static final List<String> REDELIVERY_MARKS =
        List.of("JMSXDeliveryCount", "redeliveryDelay", "x-isthmus-possible-duplicate");
    static PrintStream ledger;

    public static void main(String[] arguments) throws Exception {
        ledger = new PrintStream(new FileOutputStream(System.getenv("RESTARTS_LEDGER"), true));
        var factory = new ActiveMQConnectionFactory(System.getenv("SHOP_URL"));
        if (arguments[0].equals("web")) {
            produce(new CachingConnectionFactory(factory));
        } else {
            consume(factory, arguments[0]);
        }
        System.exit(0);
    }

    static void produce(CachingConnectionFactory factory) throws Exception {
        var template = new JmsTemplate(factory);
        record(System.getenv("SHOP_INSTANCE"), "ready", "-");
        for (var orders = new Scanner(System.in); orders.hasNextLine(); ) {
            int order = Integer.parseInt(orders.nextLine());
            while (!trySend(template, order)) {
                Thread.sleep(200);
            }
            record("web", "confirmed", order);
        }
        factory.destroy();
    }

    static boolean trySend(JmsTemplate template, int order) throws JMSException {
        var message = new AtomicReference<Message>();
        try {
            template.send(QUEUES.get(0), session -> {
                message.set(create(session, order));
                return message.get();
            });
            return true;
        } catch (JmsException error) {
            error.printStackTrace();
            return false;
        } finally {
            // A send that failed may still have taken effect.
            if (message.get() != null) {
                record(QUEUES.get(0), "sent", describe(message.get()));
            }
        }
    }

    static void consume(ActiveMQConnectionFactory factory, String queue) throws Exception {
        var container = new DefaultMessageListenerContainer();
        container.setConnectionFactory(factory);
        container.setDestinationName(queue);
        container.setSessionTransacted(true);
        container.setConcurrentConsumers(2);
        container.setMessageListener((SessionAwareMessageListener<Message>) (m, s) -> work(queue, m, s));
        container.afterPropertiesSet();
        container.start();
        while (!container.isRegisteredWithDestination()) {
            Thread.sleep(20);
        }
        record(System.getenv("SHOP_INSTANCE"), "ready", "-");
        System.in.read();
        container.shutdown();
    }

    static void work(String queue, Message message, Session session) throws JMSException {
        int order = message.getIntProperty("order");
        record(queue, "received", describe(message));
        // Rarely, because each rollback blocks its consumer for a second.
        if (order % 500 == 7 && !message.getJMSRedelivered()) {
            throw new IllegalStateException("the first attempt fails");
        }
        int next = QUEUES.indexOf(queue) + 1;
        if (next < QUEUES.size()) {
            var producer = session.createProducer(session.createQueue(QUEUES.get(next)));
            var result = create(session, order);
            try {
                producer.send(result);
            } finally {
                record(QUEUES.get(next), "sent", describe(result));
            }
            producer.close();
        }
        record(queue, "processed", order);
    }

    static Message create(Session session, int order) throws JMSException {
        String text = ("Gr\u00f6\u00dfe " + order).repeat(order % 97 == 0 ? 5000 : order % 20 + 1);
        Message message;
        if (order % 3 == 0) {
            var map = session.createMapMessage();
            map.setString("text", text);
            map.setShort("items", (short) order);
            message = map;
        } else {
            message = session.createTextMessage(text);
        }
        message.setIntProperty("order", order);
        message.setDoubleProperty("total", order / 4.0);
        message.setStringProperty("_type", "shop.Order");
        message.setJMSCorrelationID("order-" + order);
        message.setJMSType("order");
        message.setJMSReplyTo(session.createQueue("replies"));
        return message;
    }

    static String describe(Message message) throws JMSException {
        var properties = new TreeMap<String, String>();
        for (var names = message.getPropertyNames(); names.hasMoreElements(); ) {
            var name = (String) names.nextElement();
            properties.put(name, typed(message.getObjectProperty(name)));
        }
        // Redeliveries are normal when a consumer restarts.
        properties.keySet().removeAll(REDELIVERY_MARKS);
        String body = message instanceof MapMessage map
            ? typed(map.getObject("items")) + typed(map.getObject("text"))
            : ((TextMessage) message).getText();
        return String.join("|", "" + message.getIntProperty("order"), message.getJMSMessageID(),
            "" + message.getJMSDestination(), "" + message.getJMSReplyTo(), message.getJMSCorrelationID(),
            message.getJMSType(), "" + message.getJMSTimestamp(), "" + message.getJMSExpiration(),
            "" + message.getJMSPriority(), "" + message.getJMSDeliveryMode(), "" + properties,
            Integer.toHexString(body.hashCode())).replace(" ", "");
    }

    static String typed(Object value) {
        return value.getClass().getSimpleName() + ":" + value;
    }

    static void record(String subject, String event, Object value) {
        // A single write, because other processes append too.
        ledger.writeBytes((subject + " " + event + " " + value + "\n").getBytes());
    }
}
