import java.util.Scanner;
import javax.jms.Connection;
import javax.jms.Message;
import javax.jms.MessageConsumer;
import javax.jms.MessageProducer;
import javax.jms.Session;
import javax.jms.TextMessage;
import org.apache.activemq.ActiveMQConnectionFactory;

/**
 * Connects ActiveMQ's client to standard input and output.
 *
 * <pre>
 * send URL QUEUE      sends each line "LABEL TEXT", and prints "confirmed"
 * receive URL QUEUE   prints "REDELIVERED LABEL TEXT" for each message, then acknowledges it
 * </pre>
 */
public class Pipe {
    public static void main(String[] arguments) throws Exception {
        ActiveMQConnectionFactory factory = new ActiveMQConnectionFactory("guest", "guest", arguments[1]);
        // The client would hide duplicates.
        factory.setCheckForDuplicates(false);
        Connection connection = factory.createConnection();
        connection.start();
        Session session = connection.createSession(false, Session.CLIENT_ACKNOWLEDGE);
        if (arguments[0].equals("send")) {
            send(session, session.createProducer(session.createQueue(arguments[2])));
        } else {
            receive(session.createConsumer(session.createQueue(arguments[2])));
        }
        connection.close();
    }

    private static void send(Session session, MessageProducer producer) throws Exception {
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); ) {
            String[] words = input.nextLine().split(" ", 2);
            Message message = session.createTextMessage(words[1]);
            message.setStringProperty("label", words[0]);
            producer.send(message);
            System.out.println("confirmed");
        }
    }

    private static void receive(MessageConsumer consumer) throws Exception {
        for (Message message; (message = consumer.receive()) != null; message.acknowledge()) {
            System.out.println(message.getJMSRedelivered() + " " + message.getStringProperty("label")
                + " " + ((TextMessage) message).getText());
        }
    }
}
