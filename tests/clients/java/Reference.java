import org.apache.activemq.broker.BrokerService;

/** Runs ActiveMQ itself in this JVM, so that scenarios can be checked against it. */
public class Reference extends Jms {
    public void start() throws Exception {
        BrokerService broker = new BrokerService();
        broker.setDataDirectory(ask("directory"));
        broker.setPersistent(false);
        broker.setUseJmx(false);
        broker.setSchedulerSupport(true);
        broker.addConnector(url);
        broker.start();
    }
}
