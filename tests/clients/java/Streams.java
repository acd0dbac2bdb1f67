import java.util.List;
import javax.jms.*;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import org.apache.activemq.ActiveMQXAConnectionFactory;
import org.apache.activemq.command.ActiveMQQueue;
import org.apache.activemq.command.XATransactionId;

/** Streams, which ActiveMQ does not have. The test declares each one over AMQP. */
public class Streams extends Jms {
    private static final String OFFSET = "x-stream-offset";

    private Queue stream(String options) {
        return new ActiveMQQueue(name + options);
    }

    private Session declared(String... texts) throws Exception {
        ask("declare " + name);
        Session session = session();
        send(session, stream(""), texts);
        return session;
    }

    public void consumersStartAtTheirOffset() throws Exception {
        Session session = declared("a", "b", "c");
        MessageConsumer tail = session.createConsumer(stream(""));
        Message message = expect(session.createConsumer(stream(";offset=first")), "a", "b", "c");
        equal(2L, message.getLongProperty(OFFSET));
        equal(stream(""), message.getJMSDestination());
        expect(session.createConsumer(stream(";offset=1")), "b", "c");
        expect(session.createConsumer(stream(";offset=2001-01-01T00:00:00.5Z")), "a");
        expect(session.createConsumer(stream(";offset=1h?consumer.prefetchSize=0")), "a", "b");
        // A producer may use the consumer's destination, and send a replayed message again.
        session.createProducer(stream(";offset=first")).send(message);
        equal(3L, expect(tail, "c").getLongProperty(OFFSET));
    }

    public void theClientDoesNotSendOptionsAfterAQuestionMark() throws Exception {
        Session session = declared("a");
        MessageConsumer consumer = session.createConsumer(stream("?offset=first"));
        send(session, stream(""), "b");
        expect(consumer, "b");
    }

    public void invalidOptionsAreRefused() throws Exception {
        Session session = declared();
        send(session, stream(".queue"), "stays");
        var invalid = InvalidDestinationException.class;
        refused(invalid, "use first, last", () -> session.createConsumer(stream(";offset=now")));
        refused(invalid, "'nmae=x'", () -> session.createConsumer(stream(";offset=1;nmae=x")));
        refused(invalid, "one stream", () -> session.createConsumer(stream(".*;offset=1")));
        refused(invalid, "one stream", () -> session.createConsumer(stream(",other;offset=1")));
        refused(invalid, "no stream", () -> session.createConsumer(stream(".missing;offset=1")));
        refused(invalid, "no stream", () -> session.createConsumer(stream(".queue;offset=1")));
        equal(List.of("stays"), browse(session, stream(".queue"), null));
    }

    public void selectorsFiltersAndBrowsers() throws Exception {
        Session session = declared("a", "b", "c");
        Message message = session.createTextMessage("d");
        message.setStringProperty("x-stream-filter-value", "eu");
        session.createProducer(stream("")).send(message);
        expect(session.createConsumer(stream(";offset=first"), "text <> 'b'"), "a", "c");
        expect(session.createConsumer(stream(";offset=first;filter=us;filter=eu")), "d");
        expect(session.createConsumer(stream(";offset=2;filter=eu;match-unfiltered=true")), "c", "d");
        equal(List.of("a", "b", "c", "d"), browse(session, stream(""), null));
        equal(List.of("c"), browse(session, stream(";offset=1"), "text <> 'b'"));
    }

    public void expiredAndForeignMessagesAreReplayed() throws Exception {
        Session session = declared();
        MessageProducer producer = session.createProducer(stream(""));
        producer.send(session.createTextMessage("old"), DeliveryMode.NON_PERSISTENT, 4, 1);
        send(session, stream(""), "new");
        ask("publish " + name);
        Thread.sleep(20);
        Message message = expect(session.createConsumer(stream(";offset=first")), "old", "new", "amqp");
        equal(List.of(2L, 0L), List.of(message.getLongProperty(OFFSET), message.getJMSExpiration()));
    }

    public void aFailoverClientReplaysTheSameMessagesAgain() throws Exception {
        declared();
        url = "failover:(" + url + ")";
        Session session = session();
        Message sent = session.createTextMessage("a");
        session.createProducer(stream("")).send(sent);
        for (int pass = 0; pass < 2; pass++) {
            Message message = expect(session.createConsumer(stream(";offset=first")), "a");
            equal(sent.getJMSMessageID(), message.getJMSMessageID());
        }
    }

    public void aNamedConsumerResumesAfterItsLastAcknowledgement() throws Exception {
        declared("a", "b", "c");
        Queue named = stream(";offset=first;name=billing");
        Session session = session(Session.CLIENT_ACKNOWLEDGE, "jms.redeliveryPolicy.initialRedeliveryDelay=0");
        MessageConsumer consumer = session.createConsumer(named);
        expect(consumer, "a").acknowledge();
        expect(consumer, "b");
        session.recover();
        equal(true, expect(consumer, "b").getJMSRedelivered());
        session.close();
        expect(session().createConsumer(named), "b", "c");
    }

    public void transactionsAppendAndAcknowledge() throws Exception {
        declared();
        Queue named = stream(";offset=first;name=billing");
        Session session = session(Session.SESSION_TRANSACTED, "jms.redeliveryPolicy.initialRedeliveryDelay=0");
        send(session, stream(""), "never");
        session.rollback();
        send(session, stream(""), "a", "b");
        session.commit();
        MessageConsumer consumer = session.createConsumer(named);
        equal(0L, expect(consumer, "a").getLongProperty(OFFSET));
        session.rollback();
        expect(consumer, "a");
        session.commit();
        expect(consumer, "b");
        session.close();
        expect(session().createConsumer(named), "b");
    }

    public void aPoisonMessageIsSkipped() throws Exception {
        declared("a", "b", "c");
        Queue named = stream(";offset=first;name=billing");
        Session session = session(Session.SESSION_TRANSACTED, "jms.redeliveryPolicy.maximumRedeliveries=0");
        MessageConsumer consumer = session.createConsumer(named);
        expect(consumer, "a");
        session.rollback();
        expect(consumer, "b");
        session.commit();
        session.close();
        expect(session().createConsumer(named), "c");
    }

    public void xaSendsButDoesNotConsume() throws Exception {
        declared();
        var factory = new ActiveMQXAConnectionFactory("guest", "guest", url);
        XASession session = started(factory.createXAConnection()).createXASession();
        XAResource resource = session.getXAResource();
        MessageConsumer consumer = session.createConsumer(stream(";offset=first"));
        XATransactionId sends = start(resource, "sends");
        send(session, stream(""), "a");
        resource.end(sends, XAResource.TMSUCCESS);
        resource.prepare(sends);
        resource.commit(sends, false);
        for (boolean onePhase : new boolean[] {false, true}) {
            XATransactionId consumes = start(resource, "consumes" + onePhase);
            expect(consumer, "a");
            resource.end(consumes, XAResource.TMSUCCESS);
            Action complete = onePhase ? () -> resource.commit(consumes, true) : () -> resource.prepare(consumes);
            equal(XAException.XA_RBROLLBACK, refused(XAException.class, "streams cannot be consumed", complete).errorCode);
        }
    }

    private XATransactionId start(XAResource resource, String branch) throws XAException {
        XATransactionId xid = new XATransactionId();
        xid.setGlobalTransactionId(name.getBytes());
        xid.setBranchQualifier(branch.getBytes());
        resource.start(xid, XAResource.TMNOFLAGS);
        return xid;
    }
}
