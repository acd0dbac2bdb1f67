import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Base64;
import java.util.Collections;
import java.util.Enumeration;
import java.util.StringJoiner;
import javax.jms.*;
import org.apache.activemq.ActiveMQConnectionFactory;
import org.apache.activemq.transport.DefaultTransportListener;

/**
 * A transacted JMS session that tests/python/whole drives: one command per line of standard input,
 * and one response per line of standard output. A message is its body, followed by the names and
 * values of its properties, each in base64.
 */
public class Transactions extends DefaultTransportListener {
    private Connection connection;
    private Session session;
    private MessageProducer producer;
    private MessageConsumer consumer;
    private boolean isConnected;
    /** How many periods without a connection have overlapped the transaction. */
    private int outages;

    public static void main(String[] arguments) throws Exception {
        var client = new Transactions();
        var factory = new ActiveMQConnectionFactory("guest", "guest", arguments[0]);
        factory.setTransportListener(client);
        client.connection = factory.createConnection();
        client.connection.start();
        var commands = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = commands.readLine()) != null; ) {
            try {
                System.out.println("ok " + client.execute(line.split(" ")));
            } catch (JMSException error) {
                error.printStackTrace();
                System.out.println("error " + error.toString().replaceAll("\\s+", " "));
            }
        }
        System.exit(0);
    }

    private String execute(String[] words) throws JMSException {
        switch (words[0]) {
            case "open" -> {
                session = connection.createSession(true, Session.SESSION_TRANSACTED);
                producer = session.createProducer(session.createQueue(words[1]));
            }
            case "consume" -> consumer = session.createConsumer(session.createQueue(words[1]));
            case "close" -> session.close();
            case "begin" -> resetOutages();
            case "send" -> send(words);
            case "receive" -> {
                return describe((BytesMessage) consumer.receive(Long.parseLong(words[1])));
            }
            case "commit" -> session.commit();
            case "rollback" -> session.rollback();
            case "outages" -> {
                return String.valueOf(outages());
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
        return "";
    }

    private void send(String[] words) throws JMSException {
        var decoder = Base64.getDecoder();
        var message = session.createBytesMessage();
        message.writeBytes(decoder.decode(words[1]));
        for (int at = 2; at < words.length; at += 2) {
            message.setStringProperty(
                new String(decoder.decode(words[at]), UTF_8),
                new String(decoder.decode(words[at + 1]), UTF_8));
        }
        producer.send(message);
    }

    private static String describe(BytesMessage message) throws JMSException {
        if (message == null) {
            return "";
        }
        var encoder = Base64.getEncoder();
        var body = new byte[(int) message.getBodyLength()];
        message.readBytes(body);
        var words = new StringJoiner(" ");
        words.add(String.valueOf(message.getJMSRedelivered())).add(encoder.encodeToString(body));
        for (Object name : Collections.list((Enumeration<?>) message.getPropertyNames())) {
            words.add(encoder.encodeToString(name.toString().getBytes(UTF_8)));
            words.add(encoder.encodeToString(message.getStringProperty(name.toString()).getBytes(UTF_8)));
        }
        return words.toString();
    }

    private synchronized void resetOutages() {
        outages = isConnected ? 0 : 1;
    }

    private synchronized int outages() {
        return outages;
    }

    @Override
    public synchronized void transportInterupted() {
        isConnected = false;
        outages++;
    }

    @Override
    public synchronized void transportResumed() {
        isConnected = true;
    }
}
