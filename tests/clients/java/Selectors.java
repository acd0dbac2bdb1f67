import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import javax.jms.*;
import org.apache.activemq.command.ActiveMQMessage;
import org.apache.activemq.filter.MessageEvaluationContext;
import org.apache.activemq.selector.SelectorParser;

/** Selectors choose what ActiveMQ's own evaluator, which is part of its client, chooses. */
public class Selectors extends Jms {
    private static final String[] WORDS = {"car", "bike", "Car", "a,b", "50%", "5", "7", "true", ""};
    private Random random;

    public void generatedSelectorsAgreeWithActiveMq() throws Exception {
        random = new Random(Long.parseLong(ask("seed")));
        Session session = session();
        Queue queue = session.createQueue(name);
        MessageProducer producer = session.createProducer(queue);
        for (int n = 1; n <= 24; n++) {
            int mode = pick(DeliveryMode.PERSISTENT, DeliveryMode.NON_PERSISTENT);
            producer.send(message(session, n), mode, random.nextInt(10), pick(0, 3_600_000));
        }
        eventually(() -> browse(session, queue, null).size() == 24);
        List<?> all = Collections.list((java.util.Enumeration<?>) session.createBrowser(queue).getEnumeration());
        List<String> differences = new ArrayList<>();
        for (int count = 0; count < 500; count++) {
            String selector = count % 10 == 0 ? converting() : condition(3);
            List<String> expected = new ArrayList<>(), found = browse(session, queue, selector);
            for (Object each : all) {
                MessageEvaluationContext context = new MessageEvaluationContext();
                context.setMessageReference((ActiveMQMessage) each);
                if (SelectorParser.parse(selector).matches(context)) {
                    expected.add(text((Message) each));
                }
            }
            if (!expected.equals(found)) {
                differences.add(selector + ": " + expected + ", not " + found + "\n");
            }
        }
        equal(List.of(), differences);
    }

    public void subscriptionsCompareByType() throws Exception {
        Session session = session();
        Topic topic = session.createTopic(name);
        long before = System.currentTimeMillis() - 60_000;
        MessageConsumer typed = session.createConsumer(topic, "code = 5");
        MessageConsumer converting = session.createConsumer(topic, "convert_string_expressions:code = 5");
        MessageConsumer named = session.createConsumer(
            topic, "JMSDestination = 'topic://" + name + "' AND JMSActiveMQBrokerInTime > " + before);
        for (Object code : List.of("5", 5)) {
            Message message = session.createTextMessage(code.getClass().getSimpleName());
            message.setObjectProperty("code", code);
            session.createProducer(topic).send(message);
        }
        expect(typed, "Integer");
        expect(converting, "String", "Integer");
        expect(named, "String", "Integer");
    }

    public void deadLettersAreSelectedByTheirCause() throws Exception {
        Session session = session(Session.SESSION_TRANSACTED, "jms.redeliveryPolicy.maximumRedeliveries=0");
        Queue queue = session.createQueue(name);
        send(session, queue, "poison");
        session.commit();
        receive(session.createConsumer(queue));
        session.rollback();
        String selector = "JMSDestination = 'queue://" + name + "'"
            + " AND dlqDeliveryFailureCause LIKE 'java.lang.Throwable: %redelivery policy%'";
        expect(session().createConsumer(session.createQueue("ActiveMQ.DLQ"), selector), "poison");
    }

    @SafeVarargs
    private <T> T pick(T... choices) {
        return choices[random.nextInt(choices.length)];
    }

    /** Never 0: ActiveMQ takes -0.0 for less than that. */
    private int digit() {
        return 1 + random.nextInt(9);
    }

    private Message message(Session session, int n) throws JMSException {
        Message message = session.createTextMessage("m" + n);
        message.setIntProperty("n", n);
        message.setStringProperty("w", pick(WORDS));
        Object[][] optional = {
            {"i", digit()}, {"l", (long) digit()}, {"d", digit() / 2.0}, {"f", digit() / 2f}, {"b", (byte) digit()},
            {"s", pick(WORDS)}, {"c", "" + digit()}, {"t", random.nextBoolean()},
            {"m", this.<Object>pick(digit(), "" + digit(), true, "true", 2.5, "car")},
            {"JMSXGroupID", pick("car", "5")}, {"JMSXGroupSeq", digit()},
        };
        for (Object[] property : optional) {
            if (random.nextInt(4) > 0) {
                message.setObjectProperty((String) property[0], property[1]);
            }
        }
        message.setJMSType(pick("car", "5", null));
        message.setJMSCorrelationID(pick("bike", "7", null));
        message.setJMSReplyTo(pick(session.createQueue("car"), session.createTopic("bike"), null));
        return message;
    }

    private String anyName() {
        return pick(
            "i", "l", "d", "f", "b", "s", "c", "t", "m", "m", "missing", "JMSType", "JMSCorrelationID", "JMSPriority",
            "JMSXGroupID", "JMSXGroupSeq", "JMSXDeliveryCount", "JMSExpiration", "JMSRedelivered", "JMSDeliveryMode",
            "JMSReplyTo", "JMSDestination", "JMSXUserID", "JMSXProducerTXID", "JMSActiveMQBrokerPath");
    }

    private String number() {
        return pick("" + digit(), "" + digit(), "-" + digit(), digit() + "L", digit() + ".5", "0x" + digit(), "010");
    }

    private String string() {
        return "'" + pick(pick(WORDS), pick("PERSISTENT", "queue://car", "topic://bike", "queue://" + name)) + "'";
    }

    /** ActiveMQ throws if arithmetic meets anything but a number. */
    private String sum() {
        return pick("i", "l", "d", "n") + pick(" + ", " - ", " * ", " / ", " % ") + pick("i", "d", "n", "" + digit());
    }

    private String converting() {
        String comparison = pick("c" + pick(" = ", " <> ", " < ") + digit(), "i = '" + digit() + "'", "JMSType = 5");
        return "convert_string_expressions:" + comparison;
    }

    private String condition(int depth) {
        if (depth == 0 || random.nextBoolean()) {
            return predicate() + pick("", "", "", " /* OR TRUE */", " -- OR TRUE\n");
        }
        String left = "(" + condition(depth - 1) + ")", right = "(" + condition(depth - 1) + ")";
        return pick(left + " AND " + right, left + " OR " + right, "NOT " + left);
    }

    private String predicate() {
        String equality = pick(" = ", " <> "), order = pick(" < ", " <= ", " > ", " >= "), not = pick(" ", " NOT ");
        return pick(
            anyName() + equality + pick(number(), string(), pick("TRUE", "FALSE"), "n", "w"),
            anyName() + order + pick(number(), "0", "n", "w"),
            sum() + pick(equality, order) + number(),
            anyName() + not + "BETWEEN " + number() + " AND " + number(),
            anyName() + not + "IN (" + string() + ", " + string() + ")",
            anyName() + not + "LIKE " + pick("'%a%'", "'_ar'", "'queue:%'", "'%!%' ESCAPE '!'", "'_'"),
            anyName() + " IS" + not + "NULL",
            pick("t", "m", "missing", "JMSRedelivered"),
            "w + " + pick("n", "s", "'x'") + " LIKE " + pick("'car%'", "'%1'", "'%x'"),
            "REGEX('" + pick("^c", "(?i)^c.r$", "\\d", "a|5", "^(?!b)", "\\.5$", "^\\w*$") + "', " + anyName() + ")",
            "REPLACE(w, '" + pick("a", "(.)r", "[,%]", "i*") + "', '" + pick("", "$0", "7") + "')" + equality + string(),
            "INLIST(MAKELIST(" + string() + ", " + digit() + ", w), " + pick("s", "i", "m", "c") + ")",
            "INLIST(SPLIT(w, '" + pick(",", "a", "", "r|e") + "'" + pick("", ", 1", ", 2") + "), " + pick("s", "'b'", "'c'", "''") + ")");
    }
}
