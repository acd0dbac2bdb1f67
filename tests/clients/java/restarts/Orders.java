import java.io.FileOutputStream;
import java.io.PrintStream;
import java.util.concurrent.atomic.AtomicInteger;
import javax.jms.JMSException;
import javax.jms.Message;
import javax.jms.Session;
import org.apache.activemq.ActiveMQConnectionFactory;
import org.apache.activemq.command.MessageDispatch;
import org.apache.activemq.transport.DefaultTransportListener;
import org.springframework.jms.JmsException;
import org.springframework.jms.connection.CachingConnectionFactory;
import org.springframework.jms.core.JmsTemplate;
import org.springframework.jms.listener.DefaultMessageListenerContainer;
import org.springframework.jms.listener.SessionAwareMessageListener;

/**
 * The Spring application of tests/python/restarts. It sends orders, and turns each into a result.
 * Every transaction sends a unique ID, which shows whether a failed commit took effect.
 * When standard input ends, it stops sending and reads the results.
 */
public class Orders {
    static final AtomicInteger attempts = new AtomicInteger();
    static final ThreadLocal<String> uncommitted = new ThreadLocal<>();
    static volatile boolean isSending = true;
    static PrintStream ledger;
    static ActiveMQConnectionFactory factory;

    public static void main(String[] arguments) throws Exception {
        ledger = new PrintStream(new FileOutputStream(System.getenv("RESTARTS_LEDGER"), true));
        factory = new ActiveMQConnectionFactory("guest", "guest", arguments[0]);
        // Unlike a message listener, this also sees the prefetch buffer.
        factory.setTransportListener(new DefaultTransportListener() {
            @Override
            public void onCommand(Object command) {
                if (command instanceof MessageDispatch dispatch && dispatch.getMessage() != null) {
                    record(dispatch.getRedeliveryCounter() > 0 ? "redelivered" : "delivered",
                        dispatch.getMessage().getCorrelationId());
                }
            }
        });
        listen("orders", true, (order, session) -> {
            var producer = session.createProducer(session.createQueue("results"));
            producer.send(create(session, order.getJMSCorrelationID().split("\\.")[0]));
            producer.close();
            sleep(10);
        });
        new Thread(Orders::send).start();

        System.in.read();
        isSending = false;
        listen("results", false, (m, session) -> record("processed", m.getJMSCorrelationID()));
        listen("ActiveMQ.DLQ", false, (m, session) -> record("dead-lettered", m.getJMSCorrelationID()));
    }

    static void send() {
        var template = new JmsTemplate(new CachingConnectionFactory(factory));
        template.setSessionTransacted(true);
        for (var number = new AtomicInteger(); isSending; sleep(30)) {
            try {
                uncommitted.remove();
                template.send("orders", session -> create(session, number.toString()));
                record("confirmed", uncommitted.get());
                number.incrementAndGet();
            } catch (JmsException error) {
                recordFailure(error);
            }
        }
    }

    static void listen(String queue, boolean isTransacted, SessionAwareMessageListener<Message> listener) {
        var container = new DefaultMessageListenerContainer() {
            @Override
            protected void commitIfNecessary(Session session, Message message) throws JMSException {
                try {
                    super.commitIfNecessary(session, message);
                } catch (JMSException error) {
                    recordFailure(error);
                    throw error;
                } finally {
                    uncommitted.remove();
                }
            }
        };
        container.setConnectionFactory(factory);
        container.setDestinationName(queue);
        container.setSessionTransacted(isTransacted);
        container.setConcurrentConsumers(2);
        container.setMessageListener(listener);
        container.afterPropertiesSet();
        container.start();
    }

    static Message create(Session session, String number) throws JMSException {
        var message = session.createMessage();
        uncommitted.set(number + "." + attempts.incrementAndGet());
        message.setJMSCorrelationID(uncommitted.get());
        return message;
    }

    static void recordFailure(Exception error) {
        System.out.println(java.time.Instant.now() + " " + uncommitted.get() + " " + error);
        if (uncommitted.get() != null) {
            record(error.toString().contains("in doubt") ? "in-doubt" : "failed", uncommitted.get());
        }
    }

    static void record(String event, String id) {
        // A single write, because other processes append too.
        ledger.writeBytes(("JMS " + event + " " + id + "\n").getBytes());
    }

    static void sleep(int milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
