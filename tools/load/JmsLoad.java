import java.util.Scanner;
import javax.jms.Connection;
import javax.jms.JMSException;
import javax.jms.MessageConsumer;
import javax.jms.MessageProducer;
import javax.jms.Queue;
import javax.jms.Session;
import javax.jms.TextMessage;
import org.apache.activemq.ActiveMQConnectionFactory;

/** The JMS client of load_protocols.py. Arguments: URL, queue, body, batch size. */
public class JmsLoad {
    public static void main(String[] arguments) throws JMSException {
        String body = arguments[2];
        int batch = Integer.parseInt(arguments[3]);
        Connection connection =
                new ActiveMQConnectionFactory(arguments[0]).createConnection("guest", "guest");
        try {
            connection.start();
            Session session = connection.createSession(batch > 1, Session.AUTO_ACKNOWLEDGE);
            Queue queue = session.createQueue(arguments[1]);
            MessageProducer producer = session.createProducer(queue);
            MessageConsumer consumer = session.createConsumer(queue);
            // Each line of input asks for one batch.
            for (Scanner input = new Scanner(System.in); input.hasNextLine(); input.nextLine()) {
                for (int sent = 0; sent < batch; sent++) {
                    producer.send(session.createTextMessage(body));
                }
                commit(session);
                for (int received = 0; received < batch; received++) {
                    TextMessage message = (TextMessage) consumer.receive(20_000);
                    if (message == null || !body.equals(message.getText())) {
                        throw new IllegalStateException("a message is missing or has changed");
                    }
                }
                commit(session);
                System.out.println("ok");
            }
        } finally {
            connection.close();
        }
    }

    private static void commit(Session session) throws JMSException {
        if (session.getTransacted()) {
            session.commit();
        }
    }
}
