import javax.jms.*;

/** Callers of the service in the guide "Replies from a cloud service". */
public class Callers extends Jms {
    public void correlatesByCorrelationId() throws Exception {
        call("prices", "call-1");
    }

    public void correlatesByMessageId() throws Exception {
        call("prices", null);
    }

    public void correlatesByMessageIdThroughSns() throws Exception {
        call("quotes", null);
    }

    private void call(String queue, String correlationId) throws Exception {
        Session session = session();
        Queue replies = session.createTemporaryQueue();
        Message request = session.createTextMessage("tea");
        request.setJMSReplyTo(replies);
        request.setJMSCorrelationID(correlationId);
        // More than SQS has attributes for.
        for (int n = 0; n < 12; n++) {
            request.setIntProperty("A" + n, n);
        }
        session.createProducer(session.createQueue(queue)).send(request);
        String expected = correlationId == null ? request.getJMSMessageID() : correlationId;
        MessageConsumer consumer = session.createConsumer(replies, "JMSCorrelationID = '" + expected + "'");
        equal(null, expect(consumer, "tea costs 42").getJMSReplyTo());
    }
}
