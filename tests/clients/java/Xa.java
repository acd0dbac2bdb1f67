import java.util.List;
import javax.jms.*;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;
import org.apache.activemq.ActiveMQXAConnectionFactory;
import org.apache.activemq.command.ActiveMQQueue;
import org.apache.activemq.command.XATransactionId;

/** XA transactions that move a message from one queue to another. The scenario is the coordinator. */
public class Xa extends Jms {
    private final Queue from = new ActiveMQQueue(name), to = new ActiveMQQueue(name + ".to");
    private XASession session;
    private XAResource resource;
    private MessageConsumer consumer;
    private byte branches;

    private void open() throws JMSException {
        session = started(new ActiveMQXAConnectionFactory("guest", "guest", url).createXAConnection()).createXASession();
        resource = session.getXAResource();
    }

    private void openWith(String... texts) throws JMSException {
        send(session(), from, texts);
        open();
        consumer = session.createConsumer(from);
    }

    private Xid start() throws XAException {
        XATransactionId xid = new XATransactionId();
        xid.setFormatId(7);
        xid.setGlobalTransactionId(name.getBytes());
        xid.setBranchQualifier(new byte[] {++branches});
        resource.start(xid, XAResource.TMNOFLAGS);
        return xid;
    }

    private Xid move(String text) throws Exception {
        Xid xid = start();
        expect(consumer, text);
        send(session, to, text);
        resource.end(xid, XAResource.TMSUCCESS);
        return xid;
    }

    private Xid prepared(String text) throws Exception {
        Xid xid = move(text);
        equal(XAResource.XA_OK, resource.prepare(xid));
        return xid;
    }

    private void ready(List<String> inFrom, List<String> inTo) throws JMSException {
        Session other = session();
        equal(List.of(inFrom, inTo), List.of(browse(other, from, null), browse(other, to, null)));
    }

    public void commitsAndRollbacks() throws Exception {
        openWith("1", "2");
        resource.commit(move("1"), true);
        resource.rollback(move("2"));
        resource.rollback(prepared("2"));
        resource.commit(prepared("2"), false);
        Xid empty = start();
        resource.end(empty, XAResource.TMSUCCESS);
        equal(XAResource.XA_RDONLY, resource.prepare(empty));
        equal(XAException.XAER_NOTA, refused(XAException.class, "", () -> resource.commit(empty, false)).errorCode);
        closeAll();
        ready(List.of(), List.of("1", "2"));
    }

    public void coordinatorAndBrokerDieAfterThePrepare() throws Exception {
        openWith("commit", "rollback", "unprepared");
        Xid[] xids = {prepared("commit"), prepared("rollback")};
        move("unprepared");
        ask("restart");
        closeAll();
        ready(List.of("unprepared"), List.of());
        open();
        equal(xids, resource.recover(XAResource.TMSTARTRSCAN));
        resource.commit(xids[0], false);
        resource.rollback(xids[1]);
        ask("restart");
        ready(List.of("rollback", "unprepared"), List.of("commit"));
        open();
        equal(0, resource.recover(XAResource.TMSTARTRSCAN).length);
    }

    public void theFailoverTransportRepeatsNothing() throws Exception {
        url = "failover:(" + url + ")?maxReconnectDelay=100";
        openWith("prepared", "ended");
        Xid prepared = prepared("prepared");
        ask("restart");
        resource.commit(prepared, false);
        Xid ended = move("ended");
        ask("restart");
        equal(XAException.XA_RBROLLBACK, refused(XAException.class, "failover", () -> resource.prepare(ended)).errorCode);
        resource.commit(prepared("ended"), false);
        closeAll();
        ready(List.of(), List.of("prepared", "ended"));
    }

    public void anOperatorCompletesAnAbandonedTransaction() throws Exception {
        openWith("1");
        Xid xid = prepared("1");
        closeAll();
        ask("commit");
        ready(List.of(), List.of("1"));
        open();
        equal(XAException.XA_HEURCOM, refused(XAException.class, "operator", () -> resource.rollback(xid)).errorCode);
        resource.forget(xid);
        equal(0, resource.recover(XAResource.TMSTARTRSCAN).length);
    }
}
