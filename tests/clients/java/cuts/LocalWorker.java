import javax.jms.*;

/** A worker with a transacted session. */
public class LocalWorker extends Worker {
    private Session session;
    private MessageConsumer consumer;
    private MessageProducer producer;
    private boolean rollsBackFirst;
    private String options = "";

    public void commit() throws Exception {
        session = connect(Session.SESSION_TRANSACTED, options);
        consumer = consumer(session, source);
        producer = session.createProducer(target);
        work();
    }

    public void rollback() throws Exception {
        rollsBackFirst = true;
        commit();
    }

    public void prefetchZero() throws Exception {
        options = "jms.prefetchPolicy.queuePrefetch=0";
        commit();
    }

    public void durable() throws Exception {
        source = subscribedTopic();
        commit();
    }

    @Override
    String transact() throws Exception {
        if (!trySend(producer, result(session, consumer)) || (rollsBackFirst && attempt == 1)) {
            session.rollback();
            return "aborted";
        }
        return tryCommit(session);
    }

    static String tryCommit(Session session) throws JMSException {
        try {
            session.commit();
            return "committed";
        } catch (TransactionRolledBackException error) {
            return error.getMessage().contains("in doubt") ? "in-doubt" : "aborted";
        }
    }
}
