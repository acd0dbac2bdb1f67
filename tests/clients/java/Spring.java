import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import javax.jms.*;
import org.springframework.jms.connection.CachingConnectionFactory;
import org.springframework.jms.connection.JmsTransactionManager;
import org.springframework.jms.core.JmsTemplate;
import org.springframework.jms.listener.DefaultMessageListenerContainer;
import org.springframework.jms.listener.SessionAwareMessageListener;

/** Applications with Spring JMS. */
public class Spring extends Jms {
    private static final String RETRIES = "jms.redeliveryPolicy.maximumRedeliveries=2"
        + "&jms.redeliveryPolicy.initialRedeliveryDelay=1&jms.redeliveryPolicy.redeliveryDelay=1";

    private ConnectionFactory pool(String options) {
        CachingConnectionFactory pool = new CachingConnectionFactory(factory(options));
        pool.setSessionCacheSize(8);
        pool.setCacheConsumers(false);
        opened.add(pool::destroy);
        return pool;
    }

    private static JmsTemplate template(ConnectionFactory factory) {
        JmsTemplate template = new JmsTemplate(factory);
        template.setReceiveTimeout(PATIENCE_MS);
        return template;
    }

    private void listen(ConnectionFactory factory, boolean isManaged, SessionAwareMessageListener<Message> listener) {
        DefaultMessageListenerContainer container = new DefaultMessageListenerContainer();
        container.setConnectionFactory(factory);
        container.setDestinationName(name);
        container.setSessionTransacted(true);
        // With a manager, the container opens a consumer for each message.
        container.setTransactionManager(isManaged ? new JmsTransactionManager(factory) : null);
        container.setConcurrentConsumers(3);
        container.setReceiveTimeout(200);
        container.setErrorHandler(error -> {});
        container.setMessageListener(listener);
        container.afterPropertiesSet();
        container.start();
        opened.add(container::shutdown);
    }

    public void listenersRetryInTransactions() throws Exception {
        for (boolean isManaged : List.of(false, true)) {
            ConnectionFactory pool = pool(RETRIES);
            JmsTemplate template = template(pool);
            Map<String, Integer> attempts = new ConcurrentHashMap<>();
            listen(pool, isManaged, (message, session) -> {
                String text = text(message);
                template.convertAndSend(name + ".done", text);
                if (attempts.merge(text, 1, Integer::sum) == 1 || text.equals(name)) {
                    throw new RuntimeException("try again");
                }
            });
            Session session = session();
            send(session, session.createQueue(name), name);
            send(session, session.createQueue(name), Queues.numbers(20));
            Set<Object> done = new HashSet<>();
            for (int count = 0; count < 20; count++) {
                done.add(template.receiveAndConvert(name + ".done"));
            }
            equal(Set.of(Queues.numbers(20)), done);
            equal(name, template.receiveSelectedAndConvert("ActiveMQ.DLQ", "text = '" + name + "'"));
            equal(3, attempts.get(name));
            equal(List.of(), browse(session, session.createQueue(name + ".done"), null));
            closeAll();
        }
    }

    public void requestsAndRepliesWithAndWithoutAPool() throws Exception {
        JmsTemplate unpooled = template(factory(""));
        listen(pool(""), false, (request, session) -> unpooled.convertAndSend(request.getJMSReplyTo(), text(request) + "!"));
        for (JmsTemplate template : List.of(unpooled, template(pool("")))) {
            for (String text : Queues.numbers(5)) {
                equal(text + "!", text(template.sendAndReceive(name, session -> session.createTextMessage(text))));
            }
        }
    }
}
