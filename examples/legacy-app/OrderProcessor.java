import javax.jms.Connection;
import javax.jms.JMSException;
import javax.jms.Message;
import javax.jms.MessageConsumer;
import javax.jms.MessageProducer;
import javax.jms.Session;
import javax.jms.TextMessage;

import org.apache.activemq.ActiveMQConnectionFactory;

/** Confirms the orders in the queue "orders". It is an ordinary ActiveMQ application. */
public class OrderProcessor {
    public static void main(String[] args) throws JMSException {
        Connection connection = new ActiveMQConnectionFactory(
                setting("BROKER_USER", "guest"),
                setting("BROKER_PASSWORD", "guest"),
                setting("BROKER_URL", "failover:(tcp://localhost:61616)")).createConnection();
        try {
            // In a transacted session, the acknowledgement and the reply take effect together.
            Session session = connection.createSession(true, Session.SESSION_TRANSACTED);
            MessageConsumer orders = session.createConsumer(session.createQueue("orders"));
            MessageProducer replies = session.createProducer(null);
            connection.start();
            System.out.println("Waiting for orders");

            for (Message order; (order = orders.receive()) != null; ) {
                String text = ((TextMessage) order).getText();
                String region = order.getStringProperty("region");
                System.out.println("Processing " + text);

                if (order.getJMSReplyTo() != null) {
                    Message reply = session.createTextMessage("confirmed, ships from " + region);
                    reply.setJMSCorrelationID(order.getJMSCorrelationID());
                    replies.send(order.getJMSReplyTo(), reply);
                }
                session.commit();
            }
        } finally {
            connection.close();
        }
    }

    private static String setting(String name, String fallback) {
        return System.getenv().getOrDefault(name, fallback);
    }
}
