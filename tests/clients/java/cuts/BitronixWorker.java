import bitronix.tm.TransactionManagerServices;
import bitronix.tm.resource.jms.PoolingConnectionFactory;
import java.util.Map;
import javax.jms.*;
import javax.transaction.HeuristicMixedException;
import javax.transaction.RollbackException;
import org.apache.activemq.ActiveMQXAConnectionFactory;

/** A worker under Bitronix. It receives and sends through separate resources, which forces two phases. */
public class BitronixWorker extends Worker {
    static {
        TransactionManagerServices.getConfiguration().setServerId("cuts").setDisableJmx(true)
            .setForcedWriteEnabled(false).setBackgroundRecoveryIntervalSeconds(3600);
        TransactionManagerServices.getTransactionManager();
    }

    private PoolingConnectionFactory input, output;

    public void consumerCut() throws Exception {
        move(relayUrl(""), brokerUrl);
    }

    public void producerCut() throws Exception {
        move(brokerUrl + "?jms.redeliveryPolicy.initialRedeliveryDelay=0", relayUrl(""));
    }

    private void move(String inputUrl, String outputUrl) throws Exception {
        input = pool("input", inputUrl);
        output = pool("output", outputUrl);
        work();
        // Instead of waiting for the periodic recovery.
        TransactionManagerServices.getRecoverer().run();
    }

    private PoolingConnectionFactory pool(String role, String url) {
        var pool = new PoolingConnectionFactory();
        pool.setClassName(ActiveMQXAConnectionFactory.class.getName());
        pool.setUniqueName(name + role);
        pool.setMaxPoolSize(1);
        pool.setUseTmJoin(false);
        pool.getDriverProperties().putAll(Map.of("brokerURL", url, "userName", "guest", "password", "guest"));
        pool.init();
        return pool;
    }

    @Override
    String transact() throws Exception {
        var manager = TransactionManagerServices.getTransactionManager();
        manager.begin();
        Connection from = input.createConnection(), to = output.createConnection();
        Session receiving = from.createSession(true, 0), sending = to.createSession(true, 0);
        from.start();
        sending.createProducer(target).send(result(sending, receiving.createConsumer(source)));
        receiving.close();
        sending.close();
        boolean isStuck = false;
        try {
            manager.commit();
        } catch (RollbackException error) {
            record("note", error);
            // If the client itself fails `end`, Bitronix skips the rollback, and the consumer never closes.
            isStuck = error.getMessage().contains("could not be delisted");
            return "aborted";
        } catch (HeuristicMixedException error) {
            // A repeated commit gets XAER_NOTA, also from ActiveMQ. The ledger checks that it is stored.
            record("note", error);
        } finally {
            from.close();
            to.close();
            if (isStuck) {
                input.close();
                input = pool("input", input.getDriverProperties().getProperty("brokerURL"));
            }
        }
        return "committed";
    }

    @Override
    public void close() {
        input.close();
        output.close();
    }
}
