import java.net.NetworkInterface;
import java.net.URI;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import software.amazon.awssdk.auth.credentials.AwsBasicCredentials;
import software.amazon.awssdk.auth.credentials.StaticCredentialsProvider;
import software.amazon.awssdk.awscore.client.builder.AwsClientBuilder;
import software.amazon.awssdk.core.SdkBytes;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.cloudwatch.CloudWatchAsyncClient;
import software.amazon.awssdk.services.dynamodb.DynamoDbAsyncClient;
import software.amazon.awssdk.services.kinesis.KinesisAsyncClient;
import software.amazon.awssdk.services.kinesis.model.PutRecordsRequestEntry;
import software.amazon.kinesis.common.ConfigsBuilder;
import software.amazon.kinesis.common.InitialPositionInStream;
import software.amazon.kinesis.common.InitialPositionInStreamExtended;
import software.amazon.kinesis.common.KinesisClientUtil;
import software.amazon.kinesis.coordinator.Scheduler;
import software.amazon.kinesis.lifecycle.events.*;
import software.amazon.kinesis.metrics.NullMetricsFactory;
import software.amazon.kinesis.processor.RecordProcessorCheckpointer;
import software.amazon.kinesis.processor.ShardRecordProcessor;
import software.amazon.kinesis.processor.SingleStreamTracker;
import software.amazon.kinesis.retrieval.polling.PollingConfig;

/**
 * 100 trucks send positions to 5 shards. KCL 3 must get all of them, in order for each truck, through
 * a split and a failover. It uses HTTP/2 and CBOR, as it does at AWS.
 *
 * <p>java -cp 'JARS/*' KclFleet.java KINESIS_PORT DYNAMODB_PORT poll|push [consume]
 *
 * <p>It prints "ask kill" when the leader is to be killed, and exits with 0 if all is well. With
 * "consume" it sends nothing, and each line of its input says how many more steps to expect.
 */
public class KclFleet {
    static final String STREAM = "fleet";
    static final int TRUCKS = 100, SHARDS = 5, PATIENCE_S = 240;

    static final Map<String, Integer> lastSteps = new ConcurrentHashMap<>();
    static final Semaphore received = new Semaphore(0);
    static final AtomicInteger repeated = new AtomicInteger(), wrong = new AtomicInteger();
    static final AtomicInteger endedShards = new AtomicInteger();
    static int sentSteps, awaitedSteps;

    public static void main(String[] args) {
        var isOk = false;
        try {
            requireLoopbackOnly();
            isOk = run(args[0], args[1], args[2].equals("poll"), args.length > 3);
        } catch (Exception e) {
            e.printStackTrace();
        }
        // KCL's threads would keep the JVM running.
        Runtime.getRuntime().halt(isOk ? 0 : 1);
    }

    /** KCL has code of its own that asks EC2's metadata address, whatever the environment says. */
    static void requireLoopbackOnly() throws Exception {
        for (var each : Collections.list(NetworkInterface.getNetworkInterfaces()))
            if (each.isUp() && !each.isLoopback())
                throw new IllegalStateException(
                    "run this in a network namespace with only loopback; found " + each.getName());
    }

    static boolean run(String kinesisPort, String dynamoPort, boolean polls, boolean onlyConsumes) throws Exception {
        var log = (ch.qos.logback.classic.Logger) org.slf4j.LoggerFactory.getLogger("ROOT");
        log.setLevel(ch.qos.logback.classic.Level.WARN);
        var kinesis = KinesisClientUtil.createKinesisAsyncClient(at(KinesisAsyncClient.builder(), kinesisPort));
        if (onlyConsumes) return consume(scheduler(kinesis, dynamoPort, polls));
        kinesis.createStream(r -> r.streamName(STREAM).shardCount(SHARDS)).get();
        send(kinesis, 5);
        new Thread(scheduler(kinesis, dynamoPort, polls)).start();
        awaitAll("the start");

        send(kinesis, 5);
        kinesis.splitShard(r -> r.streamName(STREAM).shardToSplit("shardId-000000000000")
            .newStartingHashKey("3" + "0".repeat(37))).get();
        send(kinesis, 5);
        awaitAll("the split");
        var repeatedBeforeKill = repeated.get();

        System.out.println("ask kill");
        send(kinesis, 30);
        // The line comes when the leader is dead.
        System.in.read();
        send(kinesis, 5);
        awaitAll("the failover");
        System.out.printf("%d positions, %d sent twice, %d out of order or with a wrong time, %d ended shards%n",
            sentSteps * TRUCKS, repeated.get(), wrong.get(), endedShards.get());
        return wrong.get() == 0 && repeatedBeforeKill == 0 && endedShards.get() == 1;
    }

    static boolean consume(Scheduler scheduler) throws Exception {
        new Thread(scheduler).start();
        for (var input = new Scanner(System.in); input.hasNextInt(); ) {
            sentSteps += input.nextInt();
            awaitAll(sentSteps + " steps");
        }
        return wrong.get() == 0 && repeated.get() == 0;
    }

    static <B extends AwsClientBuilder<B, ?>> B at(B builder, String port) {
        return builder.region(Region.US_EAST_1).endpointOverride(URI.create("http://127.0.0.1:" + port))
            .credentialsProvider(StaticCredentialsProvider.create(AwsBasicCredentials.create("test", "test")));
    }

    static Scheduler scheduler(KinesisAsyncClient kinesis, String dynamoPort, boolean polls) {
        var start = InitialPositionInStreamExtended.newInitialPosition(InitialPositionInStream.TRIM_HORIZON);
        var configs = new ConfigsBuilder(new SingleStreamTracker(STREAM, start), "app-" + System.nanoTime(), kinesis,
            at(DynamoDbAsyncClient.builder(), dynamoPort).build(),
            at(CloudWatchAsyncClient.builder(), dynamoPort).build(), "worker", Processor::new);
        var leases = configs.leaseManagementConfig();
        // Keep this line: without it KCL asks EC2's metadata address.
        leases.workerUtilizationAwareAssignmentConfig().disableWorkerMetrics(true);
        var retrieval = configs.retrievalConfig();
        if (polls) retrieval.retrievalSpecificConfig(new PollingConfig(STREAM, kinesis));
        return new Scheduler(configs.checkpointConfig(),
            configs.coordinatorConfig().parentShardPollIntervalMillis(1000), leases, configs.lifecycleConfig(),
            configs.metricsConfig().metricsFactory(new NullMetricsFactory()), configs.processorConfig(), retrieval);
    }

    /** Sends the next positions of every truck. A request that fails is repeated. */
    static void send(KinesisAsyncClient kinesis, int steps) throws Exception {
        var deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
        for (var end = sentSteps + steps; sentSteps < end; Thread.sleep(100)) {
            var data = SdkBytes.fromByteArray(new byte[] {(byte) sentSteps});
            var records = new ArrayList<PutRecordsRequestEntry>();
            for (var truck = 0; truck < TRUCKS; truck++)
                records.add(PutRecordsRequestEntry.builder().partitionKey("truck-" + truck).data(data).build());
            try {
                if (kinesis.putRecords(r -> r.streamName(STREAM).records(records)).get().failedRecordCount() == 0)
                    sentSteps++;
            } catch (ExecutionException e) {
                if (System.nanoTime() > deadline) throw e;
                System.out.println("PutRecords: " + e.getCause());
            }
        }
    }

    static void awaitAll(String event) throws Exception {
        var expected = (sentSteps - awaitedSteps) * TRUCKS;
        if (!received.tryAcquire(expected, PATIENCE_S, TimeUnit.SECONDS))
            throw new IllegalStateException(expected - received.availablePermits() + " missing after " + event);
        awaitedSteps = sentSteps;
        System.out.println("all positions have arrived after " + event);
    }

    static class Processor implements ShardRecordProcessor {
        public void initialize(InitializationInput input) {}

        public void leaseLost(LeaseLostInput input) {}

        public void shutdownRequested(ShutdownRequestedInput input) {}

        public void shardEnded(ShardEndedInput input) {
            endedShards.incrementAndGet();
            checkpoint(input.checkpointer());
        }

        public void processRecords(ProcessRecordsInput input) {
            for (var record : input.records()) {
                int step = record.data().get(), before = lastSteps.getOrDefault(record.partitionKey(), -1);
                lastSteps.put(record.partitionKey(), step);
                var ageMs = System.currentTimeMillis() - record.approximateArrivalTimestamp().toEpochMilli();
                // The producer repeats a request whose response was lost with the leader.
                if (step == before) {
                    repeated.incrementAndGet();
                    continue;
                }
                if (step != before + 1 || Math.abs(ageMs) > 600_000) wrong.incrementAndGet();
                received.release();
            }
            checkpoint(input.checkpointer());
        }

        static void checkpoint(RecordProcessorCheckpointer checkpointer) {
            try {
                checkpointer.checkpoint();
            } catch (Exception e) {
                wrong.incrementAndGet();
                e.printStackTrace();
            }
        }
    }
}
