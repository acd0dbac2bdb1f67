import org.apache.activemq.broker.BrokerPlugin;
import org.apache.activemq.broker.BrokerService;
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
        broker.addConnector(scenario.url);
        broker.addConnector(Jms.ask("stomp"));
        scenario.configure(broker);
        broker.start();
    }
}
