import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Enumeration;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import javax.jms.*;
import org.apache.activemq.command.ActiveMQDestination;

/**
 * Sends and checks the messages that tests/python/openwire/jms_messages.py generates.
 *
 * <p>Each line of its file is "KIND COMPRESSED BODY PROPERTIES". The last two are lists of
 * "NAME:TYPE:VALUE", with commas. Bytes are in hex, and so is text, as UTF-16.
 */
public class Generated extends Jms {
    private record Sample(String kind, boolean compressed, Map<String, Object> body, Map<String, Object> properties) {}

    public void produce() throws Exception {
        Session plain = session(), compressing = session(Session.AUTO_ACKNOWLEDGE, "jms.useCompression=true");
        Destination queue = ActiveMQDestination.createDestination(ask("queue"), ActiveMQDestination.QUEUE_TYPE);
        for (Sample sample : samples()) {
            Session session = sample.compressed ? compressing : plain;
            MessageProducer producer = session.createProducer(queue);
            producer.send(create(session, sample));
            producer.close();
        }
    }

    /** Checks each message, gives up on it, and checks its dead letter. */
    public void consume() throws Exception {
        Session session = session(Session.SESSION_TRANSACTED, DeadLetters.NO_REDELIVERY);
        MessageConsumer consumer = session.createConsumer(session.createQueue(ask("queue")));
        List<Sample> samples = samples();
        String mine = "run = '" + samples.get(0).properties.get("run") + "'";
        MessageConsumer dead = session().createConsumer(DeadLetters.DLQ, mine);
        for (Sample sample : samples) {
            check(sample, receive(consumer), 0);
            session.rollback();
            check(sample, receive(dead), 2); // dlqDeliveryFailureCause and originalExpiration
        }
    }

    private static Message create(Session session, Sample sample) throws JMSException {
        Object only = sample.body.get("0");
        Message message = switch (sample.kind) {
            case "Text" -> session.createTextMessage((String) only);
            case "Object" -> session.createObjectMessage((byte[]) only);
            case "Bytes" -> session.createBytesMessage();
            case "Map" -> session.createMapMessage();
            case "Stream" -> session.createStreamMessage();
            default -> session.createMessage();
        };
        for (var entry : sample.body.entrySet()) {
            if (message instanceof BytesMessage bytes) {
                bytes.writeBytes((byte[]) entry.getValue());
            } else if (message instanceof MapMessage map) {
                map.setObject(entry.getKey(), entry.getValue());
            } else if (message instanceof StreamMessage stream) {
                stream.writeObject(entry.getValue());
            }
        }
        for (var entry : sample.properties.entrySet()) {
            message.setObjectProperty(entry.getKey(), entry.getValue());
        }
        return message;
    }

    private static void check(Sample sample, Message message, int addedProperties) throws JMSException {
        equal("ActiveMQ" + sample.kind + "Message", message.getClass().getSimpleName());
        for (var entry : sample.properties.entrySet()) {
            equal(entry.getValue(), message.getObjectProperty(entry.getKey()));
        }
        equal(sample.properties.size() + addedProperties, count(message.getPropertyNames()));
        for (var entry : sample.body.entrySet()) {
            equal(entry.getValue(), read(message, entry.getKey()));
        }
        if (message instanceof MapMessage map) {
            equal(sample.body.size(), count(map.getMapNames()));
        } else if (message instanceof StreamMessage stream) {
            refused(MessageEOFException.class, "", stream::readObject);
        }
    }

    private static int count(Enumeration<?> names) {
        return Collections.list(names).size();
    }

    private static Object read(Message message, String key) throws JMSException {
        if (message instanceof BytesMessage bytes) {
            byte[] body = new byte[(int) bytes.getBodyLength()];
            bytes.readBytes(body);
            return body;
        } else if (message instanceof MapMessage map) {
            return map.getObject(key);
        } else if (message instanceof StreamMessage stream) {
            return stream.readObject();
        }
        return message instanceof ObjectMessage object ? object.getObject() : text(message);
    }

    private static List<Sample> samples() throws Exception {
        List<Sample> samples = new ArrayList<>();
        for (String line : Files.readAllLines(Path.of(ask("file")))) {
            String[] words = line.split(" ", -1);
            samples.add(new Sample(words[0], Boolean.parseBoolean(words[1]), entries(words[2]), entries(words[3])));
        }
        return samples;
    }

    private static Map<String, Object> entries(String list) {
        Map<String, Object> entries = new LinkedHashMap<>();
        for (String entry : list.isEmpty() ? new String[0] : list.split(",")) {
            String[] parts = entry.split(":", -1);
            entries.put(string(parts[0]), value(parts[1], parts[2]));
        }
        return entries;
    }

    private static Object value(String type, String text) {
        return switch (type) {
            case "boolean" -> Boolean.valueOf(text);
            case "byte" -> Byte.valueOf(text);
            case "short" -> Short.valueOf(text);
            case "int" -> Integer.valueOf(text);
            case "long" -> Long.valueOf(text);
            case "float" -> Float.valueOf(text);
            case "double" -> Double.valueOf(text);
            case "bytes" -> HexFormat.of().parseHex(text);
            default -> string(text);
        };
    }

    private static String string(String hex) {
        return ByteBuffer.wrap(HexFormat.of().parseHex(hex)).asCharBuffer().toString();
    }
}
