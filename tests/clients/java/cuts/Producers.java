import javax.jms.*;

/** Producers of persistent messages. */
public class Producers extends Run {
    private Session session;
    private MessageProducer producer;

    public void sync() throws Exception {
        produce("");
    }

    public void topic() throws Exception {
        target = subscribedTopic();
        produce("");
    }

    public void async() throws Exception {
        produce("jms.useAsyncSend=true");
    }

    public void tracked() throws Exception {
        produce("trackMessages=true");
    }

    public void trackedAsync() throws Exception {
        produce("trackMessages=true&jms.useAsyncSend=true");
    }

    public void transacted() throws Exception {
        session = connect(Session.SESSION_TRANSACTED, "");
        producer = session.createProducer(target);
        for (int batch = 0; batch < 2; batch++) {
            int[] numbers = {nextNumber(), nextNumber()};
            String outcome = "";
            for (int attempt = 1; !outcome.equals("committed"); attempt++) {
                for (int number : numbers) {
                    producer.send(message(session, number + "." + attempt));
                }
                outcome = LocalWorker.tryCommit(session);
                for (int number : numbers) {
                    record(outcome, number + "." + attempt);
                }
            }
        }
    }

    private void produce(String options) throws Exception {
        session = connect(Session.AUTO_ACKNOWLEDGE, options);
        producer = session.createProducer(target);
        sendMore();
    }

    public void sendMore() throws Exception {
        for (int i = 0; i < 3; i++) {
            producer.send(message(session, nextNumber()));
        }
        // A round trip, because the client does not reconnect for the sake of a close.
        session.createProducer(target);
    }
}
