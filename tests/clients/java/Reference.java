import java.util.List;
import org.apache.activemq.broker.BrokerPlugin;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.broker.region.policy.ConstantPendingMessageLimitStrategy;
import org.apache.activemq.broker.region.policy.PolicyEntry;
import org.apache.activemq.broker.region.policy.PolicyMap;
import org.apache.activemq.plugin.StatisticsBrokerPlugin;
import org.apache.activemq.store.kahadb.KahaDBPersistenceAdapter;

/** Runs ActiveMQ itself in this JVM: its defaults, plus the scheduler and the statistics plugin. */
class Reference {
    private static BrokerService broker;

    static void restart(Jms scenario) throws Exception {
        if (broker != null) {
            broker.stop();
            broker.waitUntilStopped();
        }
        broker = new BrokerService();
        broker.setDataDirectory(Jms.ask("directory"));
        ((KahaDBPersistenceAdapter) broker.getPersistenceAdapter()).setJournalDiskSyncStrategy("never");
        broker.setUseJmx(false);
        broker.setSchedulerSupport(true);
        broker.setPlugins(new BrokerPlugin[] {new StatisticsBrokerPlugin()});
        // As in the activemq.xml that ActiveMQ ships.
        ConstantPendingMessageLimitStrategy limit = new ConstantPendingMessageLimitStrategy();
        limit.setLimit(1000);
        PolicyEntry topics = new PolicyEntry();
        topics.setTopic(">");
        topics.setPendingMessageLimitStrategy(limit);
        broker.setDestinationPolicy(new PolicyMap());
        broker.getDestinationPolicy().setPolicyEntries(List.of(topics));
        broker.addConnector(scenario.url);
        broker.addConnector(Jms.ask("stomp"));
        scenario.configure(broker);
        broker.start();
    }
}
