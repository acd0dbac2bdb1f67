import java.util.HashSet;
import javax.jms.*;

/** Moves messages from the source to the target, one in each transaction. */
public abstract class Worker extends Run {
    /** Allows for planned rollbacks, and for the client's seven attempts with a stale copy of a message. */
    private static final int FAILURES_MAX = 12;

    int attempt, number;

    /** Returns "committed", "aborted" or "in-doubt". */
    abstract String transact() throws Exception;

    Message result(Session session, MessageConsumer consumer) throws Exception {
        number = Integer.parseInt(text(receive(consumer)));
        return message(session, number + "." + attempt);
    }

    /** Returns false if the client has failed the transaction because of a reconnect. */
    static boolean trySend(MessageProducer producer, Message message) throws JMSException {
        try {
            producer.send(message);
            return true;
        } catch (javax.jms.IllegalStateException error) {
            if (error.getMessage().contains("rollback only")) {
                return false;
            }
            throw error;
        }
    }

    void work() throws Exception {
        fillSource(2);
        var finished = new HashSet<Integer>();
        for (int failures = 0; failures <= FAILURES_MAX; ) {
            attempt++;
            String outcome = transact();
            record(outcome, number + "." + attempt);
            if (!outcome.equals("aborted")) {
                finished.add(number);
            }
            if (outcome.equals("in-doubt")) {
                // The message either arrives again before this new one, or not at all.
                fillSource(1);
            }
            if (!outcome.equals("committed")) {
                failures++;
            } else if (finished.size() == last) {
                return;
            }
        }
        throw new AssertionError("transactions keep failing");
    }
}
