import java.io.FileOutputStream;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import javax.jms.Connection;
import javax.jms.JMSException;
import javax.jms.Session;
import org.apache.activemq.ActiveMQConnectionFactory;

/** The two JMS consumers of tests/python/restarts/test_order_by_key.py. */
public class OrderedJobs {
    static final Set<String> requeued = ConcurrentHashMap.newKeySet();

    public static void main(String[] arguments) throws Exception {
        var factory = new ActiveMQConnectionFactory("guest", "guest", arguments[0]);
        var journal = new FileOutputStream(System.getenv("JOURNAL"), true);
        for (int worker = 0; worker < 2; worker++) {
            var connection = factory.createConnection();
            connection.start();
            new Thread(() -> {
                while (true) {
                    try {
                        workUntilFailure(connection, journal);
                    } catch (Exception error) {
                        System.out.println(error);
                    }
                }
            }).start();
        }
    }

    /** Closing the session requeues what it holds; a rollback would retry in the client. */
    static void workUntilFailure(Connection connection, FileOutputStream journal) throws Exception {
        var session = connection.createSession(true, Session.SESSION_TRANSACTED);
        try {
            var consumer = session.createConsumer(session.createQueue("jobs"));
            while (true) {
                var message = consumer.receive();
                int number = message.getIntProperty("number");
                var job = message.getStringProperty("customer") + " " + number;
                if (number % 4 == 0 && requeued.add(job)) {
                    throw new JMSException("requeueing " + job);
                }
                Thread.sleep(30);
                journal.write((job + "\n").getBytes());
                session.commit();
            }
        } finally {
            session.close();
        }
    }
}
