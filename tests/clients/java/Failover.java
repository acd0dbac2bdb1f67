import java.io.FileOutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import javax.jms.*;
import org.apache.activemq.ActiveMQSslConnectionFactory;

/** The failover transport, while brokers are killed. */
public class Failover extends Jms {
    private final List<Object> problems = new CopyOnWriteArrayList<>();
    private volatile boolean isSending = true;

    /** Collects what a consumer gets. A second delivery must say that it is one. */
    private Set<String> collect(Session session, MessageConsumer consumer) throws JMSException {
        Set<String> seen = ConcurrentHashMap.newKeySet();
        consumer.setMessageListener(message -> {
            try {
                if (!seen.add(text(message)) && !message.getJMSRedelivered()) {
                    problems.add("not flagged as redelivered: " + text(message));
                }
                if (session.getTransacted()) {
                    session.commit();
                }
            } catch (TransactionRolledBackException interrupted) {
                // The message comes again, unless the commit was stored.
            } catch (JMSException error) {
                problems.add(error);
            }
        });
        return seen;
    }

    public void leadersAreKilledUnderLoad() throws Exception {
        // Without its own check, the client shows every duplicate.
        Session plain = session(Session.AUTO_ACKNOWLEDGE, "jms.checkForDuplicates=false");
        Session transacted = session(Session.SESSION_TRANSACTED, "jms.redeliveryPolicy.initialRedeliveryDelay=0");
        Session durable = session(Session.AUTO_ACKNOWLEDGE, "jms.clientID=" + name), sender = session();
        List<Set<String>> consumed = List.of(
            collect(plain, plain.createConsumer(plain.createQueue("plain"))),
            collect(transacted, transacted.createConsumer(transacted.createQueue("transacted"))),
            collect(durable, durable.createDurableSubscriber(durable.createTopic("news"), "s")));
        MessageProducer producer = sender.createProducer(sender.createQueue("kept,plain,transacted,topic://news"));
        AtomicInteger sent = new AtomicInteger();
        Thread load = new Thread(() -> {
            try {
                for (; isSending; sent.incrementAndGet()) {
                    producer.send(sender.createTextMessage(sent.toString()));
                }
            } catch (JMSException error) {
                problems.add(error);
            }
        });
        load.start();
        try {
            do {
                int enough = sent.get() + 50;
                eventually(() -> !problems.isEmpty() || consumed.stream().allMatch(seen -> seen.size() >= enough));
                equal(List.of(), problems);
            } while (ask("kill").equals("killed"));
        } finally {
            isSending = false;
        }
        load.join();
        eventually(() -> consumed.stream().allMatch(seen -> seen.size() == sent.get()));
        equal(List.of(), problems);
        // Each send is stored once, also one that the client has repeated.
        equal(List.of(Queues.numbers(sent.get())), browse(sender, sender.createQueue("kept"), null));
        System.out.println(sent + " messages, none lost");
    }

    public void overTlsWithATrustStore() throws Exception {
        ActiveMQSslConnectionFactory factory = new ActiveMQSslConnectionFactory(url);
        Path authority = Path.of(ask("authority"));
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, null);
        try (var in = Files.newInputStream(authority);
                var out = new FileOutputStream(authority + ".jks")) {
            store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(in));
            store.store(out, "secret".toCharArray());
        }
        factory.setTrustStore(authority + ".jks");
        factory.setTrustStorePassword("secret");
        Session session = started(factory.createConnection("guest", "guest")).createSession(true, Session.SESSION_TRANSACTED);
        Queue temporary = session.createTemporaryQueue();
        MessageConsumer consumer = session.createConsumer(temporary);
        send(session, temporary, "before");
        ask("restart");
        send(session, temporary, "after");
        session.commit();
        expect(consumer, "before", "after");
    }
}
