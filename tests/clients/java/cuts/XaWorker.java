import static javax.transaction.xa.XAResource.*;

import java.util.Arrays;
import java.util.List;
import javax.jms.*;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;
import org.apache.activemq.ActiveMQXAConnectionFactory;
import org.apache.activemq.command.XATransactionId;

/** A worker that is its own transaction manager. */
public class XaWorker extends Worker {
    private enum Plan { ONE_PHASE, TWO_PHASES, ROLLBACK, RECOVER, REFUSED_SEND }

    private Plan plan;
    private XASession session;
    private XAResource resource;
    private MessageConsumer consumer;
    private MessageProducer producer;

    public void onePhase() throws Exception {
        move(Plan.ONE_PHASE);
    }

    public void twoPhases() throws Exception {
        move(Plan.TWO_PHASES);
    }

    /** Rolls back once before the prepare, and once after it. */
    public void rollback() throws Exception {
        move(Plan.ROLLBACK);
    }

    public void recover() throws Exception {
        move(Plan.RECOVER);
    }

    /** The first result exceeds Isthmus's limit for headers. */
    public void refusedSend() throws Exception {
        move(Plan.REFUSED_SEND);
    }

    /** Without deliveries, the client does not itself fail an interrupted transaction. */
    public void sendOnly() throws Exception {
        open(Plan.TWO_PHASES);
        while (last < 2) {
            number = nextNumber();
            for (String outcome = ""; !outcome.equals("committed"); record(outcome, number + "." + attempt)) {
                attempt++;
                outcome = transact();
            }
        }
    }

    private void open(Plan chosen) throws Exception {
        plan = chosen;
        start(new ActiveMQXAConnectionFactory("guest", "guest", relayUrl("")).createXAConnection());
        if (plan == Plan.REFUSED_SEND) {
            connection.setExceptionListener(error -> record("note", error));
        }
        session = ((XAConnection) connection).createXASession();
        resource = session.getXAResource();
        producer = session.createProducer(target);
    }

    private void move(Plan chosen) throws Exception {
        open(chosen);
        consumer = consumer(session, source);
        work();
    }

    @Override
    String transact() throws Exception {
        var xid = new XATransactionId();
        xid.setGlobalTransactionId((name + attempt).getBytes());
        xid.setBranchQualifier(new byte[] {1});
        resource.start(xid, TMNOFLAGS);
        Message result = consumer == null ? message(session, number + "." + attempt) : result(session, consumer);
        if (plan == Plan.REFUSED_SEND && attempt == 1) {
            result.setStringProperty("padding", "x".repeat(300_000));
        }
        boolean hasFailed = !trySend(producer, result) || (plan == Plan.ROLLBACK && attempt == 1);
        boolean rollsBack = hasFailed || (plan == Plan.ROLLBACK && attempt == 2);
        try {
            resource.end(xid, hasFailed ? TMFAIL : TMSUCCESS);
            if (!hasFailed && plan == Plan.ONE_PHASE) {
                resource.commit(xid, true);
                return "committed";
            }
            if (!hasFailed && resource.prepare(xid) == XA_RDONLY) {
                record("error", "a transaction with a send is read-only");
            }
        } catch (XAException error) {
            record("note", error.errorCode + " " + error);
            complete(xid, false);
            return error.toString().contains("in doubt") ? "in-doubt" : "aborted";
        }
        if (!hasFailed && plan == Plan.RECOVER && !prepared(resource).contains(xid)) {
            record("error", "recover omits a prepared transaction");
        }
        complete(xid, !rollsBack);
        return rollsBack ? "aborted" : "committed";
    }

    /** A decision is final. If its call fails, recovery applies it through another resource. */
    private void complete(Xid xid, boolean commits) throws Exception {
        try {
            apply(resource, xid, commits);
        } catch (XAException error) {
            record("note", (commits ? "commit " : "rollback ") + error.errorCode + " " + error);
            XAResource recovery = ((XAConnection) connection).createXASession().getXAResource();
            if (prepared(recovery).contains(xid)) {
                apply(recovery, xid, commits);
            }
        }
    }

    private static void apply(XAResource resource, Xid xid, boolean commits) throws XAException {
        if (commits) {
            resource.commit(xid, false);
        } else {
            resource.rollback(xid);
        }
    }

    private List<Xid> prepared(XAResource from) throws XAException {
        return Arrays.stream(from.recover(TMSTARTRSCAN))
            .filter(xid -> new String(xid.getGlobalTransactionId()).startsWith(name)).toList();
    }

    @Override
    public void audit() throws Exception {
        super.audit();
        XAConnection direct = new ActiveMQXAConnectionFactory("guest", "guest", brokerUrl).createXAConnection();
        prepared(direct.createXASession().getXAResource()).forEach(xid -> record("error", "still prepared: " + xid));
        direct.close();
    }
}
