import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.Socket;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import javax.jms.BytesMessage;
import javax.jms.DeliveryMode;
import javax.jms.JMSException;
import javax.jms.Message;
import javax.jms.MessageConsumer;
import javax.jms.Queue;
import javax.jms.Session;
import javax.jms.TextMessage;
import javax.jms.Topic;
import org.apache.activemq.ActiveMQConnection;
import org.apache.activemq.ActiveMQConnectionFactory;
import org.apache.activemq.broker.BrokerFactory;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.command.ActiveMQDestination;
import org.apache.activemq.command.ActiveMQMessage;
import org.apache.activemq.command.DestinationInfo;

/** Runs one JMS call, or starts or stops an embedded ActiveMQ, for each line of JSON. */
public class Driver {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final List<String> MODES = List.of("transacted", "auto", "client", "dups-ok", "individual");
    private static final Map<String, Client> CLIENTS = new HashMap<>();
    private static BrokerService broker;

    private static class Client {
        ActiveMQConnection connection;
        Session session;
        MessageConsumer consumer;
        Message last;
    }

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            Map<String, Object> response;
            try {
                response = Collections.singletonMap("result", run(JSON.readTree(line)));
            } catch (Exception error) {
                String key = error instanceof JMSException ? "refused" : "failed";
                response = Map.of(key, error.getClass().getSimpleName(), "detail", error.toString());
            }
            System.out.println(JSON.writeValueAsString(response));
        }
        Runtime.getRuntime().halt(0);
    }

    private static Object run(JsonNode call) throws Exception {
        Client client = CLIENTS.computeIfAbsent(call.path("client").asText(), name -> new Client());
        switch (text(call, "call")) {
            case "start" -> broker = BrokerFactory.createBroker("xbean:" + text(call, "file") + "?validate=false", true);
            case "stop" -> broker.stop();
            case "connect" -> connect(client, call);
            case "send" -> send(client.session, call);
            case "subscribe" -> subscribe(client, call);
            case "acknowledge" -> {
                if (client.session.getTransacted()) client.session.commit();
                else if (client.last != null) client.last.acknowledge();
                client.last = null;
            }
            case "rollback" -> {
                if (client.session.getTransacted()) client.session.rollback();
                else client.session.recover();
                client.last = null;
            }
            case "cancel" -> {
                client.consumer.close();
                client.last = null;
            }
            case "unsubscribe" -> client.session.unsubscribe("durable");
            case "delete" -> client.connection.destroyDestination(destination(call));
            case "crash" -> client.connection.getTransport().narrow(Socket.class).close();
            case "close" -> CLIENTS.remove(text(call, "client")).connection.close();
            case "receive" -> {
                Message message = client.consumer.receiveNoWait();
                return message == null ? null : describe((ActiveMQMessage) (client.last = message));
            }
            case "browse" -> {
                var browser = client.session.createBrowser((Queue) destination(call), text(call, "selector"));
                var messages = new ArrayList<>();
                for (var all = browser.getEnumeration(); all.hasMoreElements(); ) {
                    if (all.nextElement() instanceof ActiveMQMessage message) messages.add(describe(message));
                }
                browser.close();
                return messages;
            }
            default -> throw new IllegalArgumentException(call.toString());
        }
        return null;
    }

    private static String text(JsonNode call, String key) {
        return call.path(key).textValue();
    }

    private static ActiveMQDestination destination(JsonNode call) {
        return ActiveMQDestination.createDestination(text(call, "destination"), ActiveMQDestination.QUEUE_TYPE);
    }

    private static void connect(Client client, JsonNode call) throws JMSException {
        var factory = new ActiveMQConnectionFactory(text(call, "user"), text(call, "password"), text(call, "url"));
        factory.setAlwaysSyncSend(true);
        factory.setAlwaysSessionAsync(false);
        factory.setWatchTopicAdvisories(false);
        factory.setClientID(text(call, "id"));
        factory.getRedeliveryPolicy().setInitialRedeliveryDelay(0);
        factory.getRedeliveryPolicy().setRedeliveryDelay(0);
        factory.getRedeliveryPolicy().setMaximumRedeliveries(call.path("redeliveries").asInt());
        client.connection = (ActiveMQConnection) factory.createConnection();
        client.connection.start();
        int mode = MODES.indexOf(text(call, "mode"));
        client.session = client.connection.createSession(mode == Session.SESSION_TRANSACTED, mode);
    }

    private static void subscribe(Client client, JsonNode call) throws JMSException {
        String selector = text(call, "selector");
        boolean noLocal = call.path("no_local").asBoolean();
        client.consumer = call.path("durable").asBoolean()
            ? client.session.createDurableSubscriber((Topic) destination(call), "durable", selector, noLocal)
            : client.session.createConsumer(destination(call), selector, noLocal);
    }

    private static void send(Session session, JsonNode call) throws Exception {
        Message message = session.createTextMessage(text(call, "body"));
        for (var fields = call.path("properties").fields(); fields.hasNext(); ) {
            var field = fields.next();
            message.setObjectProperty(field.getKey(), JSON.treeToValue(field.getValue(), Object.class));
        }
        int mode = call.path("persistent").asBoolean() ? DeliveryMode.PERSISTENT : DeliveryMode.NON_PERSISTENT;
        var producer = session.createProducer(destination(call));
        try {
            producer.send(message, mode, call.path("priority").asInt(), call.path("ttl").asLong());
        } finally {
            producer.close();
        }
    }

    private static Map<String, Object> describe(ActiveMQMessage message) throws Exception {
        if (message.getDataStructure() instanceof DestinationInfo advisory) {
            return Map.of("body", advisory.getDestination().getPhysicalName());
        }
        var seen = new LinkedHashMap<String, Object>();
        seen.put("body", message instanceof TextMessage text ? text.getText() : message.getClass().getName());
        if (message instanceof BytesMessage bytes) {
            bytes.reset();
            var body = new byte[(int) bytes.getBodyLength()];
            bytes.readBytes(body);
            seen.put("body", new String(body));
            seen.put("bytes", true);
        }
        seen.put("reply", Objects.toString(message.getJMSReplyTo(), null));
        seen.put("destination", String.valueOf(message.getJMSDestination()));
        seen.put("original", Objects.toString(message.getOriginalDestination(), null));
        seen.put("persistent", message.isPersistent());
        seen.put("priority", message.getJMSPriority());
        seen.put("redeliveries", message.getRedeliveryCounter());
        seen.put("expires", message.getJMSExpiration() > 0);
        seen.put("type", message.getJMSType());
        seen.put("correlation", message.getJMSCorrelationID());
        seen.put("group", message.getGroupID());
        seen.put("user", message.getUserID());
        for (String name : message.getProperties().keySet()) seen.put(name, message.getObjectProperty(name));
        seen.values().removeIf(Objects::isNull);
        return seen;
    }
}
