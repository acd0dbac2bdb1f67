import static javax.jms.Session.*;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import javax.jms.*;
import org.apache.activemq.ActiveMQSession;

/** Consumers without transactions. */
public class Consumers extends Run {
    private final Set<String> seen = ConcurrentHashMap.newKeySet();

    public void auto() throws Exception {
        consume(AUTO_ACKNOWLEDGE, "");
    }

    public void client() throws Exception {
        consume(CLIENT_ACKNOWLEDGE, "");
    }

    public void dupsOk() throws Exception {
        consume(DUPS_OK_ACKNOWLEDGE, "jms.prefetchPolicy.queuePrefetch=1");
    }

    public void individual() throws Exception {
        consume(ActiveMQSession.INDIVIDUAL_ACKNOWLEDGE, "");
    }

    public void optimized() throws Exception {
        consume(AUTO_ACKNOWLEDGE, "jms.optimizeAcknowledge=true&jms.prefetchPolicy.queuePrefetch=3");
    }

    public void prefetchZero() throws Exception {
        consume(AUTO_ACKNOWLEDGE, "jms.prefetchPolicy.queuePrefetch=0");
    }

    public void durable() throws Exception {
        source = subscribedTopic();
        auto();
    }

    /** The client batches the acknowledgements of this mode only for topics. */
    public void durableDupsOk() throws Exception {
        source = subscribedTopic();
        consume(DUPS_OK_ACKNOWLEDGE, "jms.prefetchPolicy.durableTopicPrefetch=4");
    }

    public void listener() throws Exception {
        consumer(connect(AUTO_ACKNOWLEDGE, ""), source).setMessageListener(message -> {
            try {
                process(message);
            } catch (JMSException error) {
                record("error", error);
            }
        });
        for (int batch = 0; batch < 2; batch++) {
            for (fillSource(2); seen.size() < last; ) {
                Thread.sleep(10);
            }
        }
        // Waits for the listener's last acknowledgement.
        connection.stop();
    }

    private void consume(int mode, String options) throws Exception {
        fillSource(3);
        MessageConsumer consumer = consumer(connect(mode, options), source);
        while (seen.size() < 4) {
            if (seen.size() == last) {
                // This one was not prefetched, so it shows that the consumer still works.
                fillSource(1);
            }
            Message message = receive(consumer);
            process(message);
            if (mode != CLIENT_ACKNOWLEDGE || seen.size() % 2 == 0) {
                message.acknowledge();
            }
        }
    }

    private void process(Message message) throws JMSException {
        recordDelivery("result", message);
        seen.add(text(message));
    }
}
