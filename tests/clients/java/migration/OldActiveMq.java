import com.sun.net.httpserver.BasicAuthenticator;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.activemq.broker.BrokerFactory;
import org.apache.activemq.broker.BrokerService;
import org.jolokia.backend.BackendManager;
import org.jolokia.config.ConfigKey;
import org.jolokia.config.Configuration;
import org.jolokia.http.HttpRequestHandler;
import org.jolokia.restrictor.PolicyRestrictor;
import org.jolokia.util.LogHandler;
import org.json.simple.JSONAware;

/**
 * Runs ActiveMQ from an activemq.xml, and serves Jolokia at /api/jolokia, because Debian's package
 * has no web console. Arguments: the file and the HTTP port, which opens once the broker has started.
 */
@SuppressWarnings("deprecation")
public class OldActiveMq {
    private static final String PATH = "/api/jolokia";
    /** As in Apache's distribution, which refuses requests without an Origin header. */
    private static final String ACCESS = "<restrict><cors><strict-checking/></cors></restrict>";

    public static void main(String[] arguments) throws Exception {
        BrokerService broker = BrokerFactory.createBroker("xbean:file:" + arguments[0], true);
        // With startAsync, a standby serves Jolokia too.
        if (!broker.isStartAsync()) {
            broker.waitUntilStarted();
        }

        Configuration configuration = new Configuration(ConfigKey.AGENT_ID, "activemq");
        LogHandler log = new LogHandler() {
            public void debug(String message) {}

            public void info(String message) {}

            public void error(String message, Throwable cause) {
                System.err.println(message);
            }
        };
        var restrictor = new PolicyRestrictor(new ByteArrayInputStream(ACCESS.getBytes()));
        var jolokia = new HttpRequestHandler(configuration, new BackendManager(configuration, log, restrictor), log);

        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[1])), 0);
        server.createContext(PATH, exchange -> respond(jolokia, exchange))
            .setAuthenticator(new BasicAuthenticator("ActiveMQRealm") {
                public boolean checkCredentials(String user, String password) {
                    return user.equals("admin") && password.equals("admin");
                }
            });
        server.start();
    }

    /** Like Jolokia's servlet, it reports errors in the body of a response with the status 200. */
    private static void respond(HttpRequestHandler jolokia, HttpExchange exchange) throws IOException {
        String uri = exchange.getRequestURI().toString();
        JSONAware response;
        try {
            jolokia.checkAccess("localhost", "127.0.0.1", exchange.getRequestHeaders().getFirst("Origin"));
            response = exchange.getRequestMethod().equals("POST")
                ? jolokia.handlePostRequest(uri, exchange.getRequestBody(), "UTF-8", Map.of())
                : jolokia.handleGetRequest(uri, exchange.getRequestURI().getPath().substring(PATH.length()), Map.of());
        } catch (RuntimeException error) {
            response = jolokia.handleThrowable(error);
        }
        byte[] body = response.toJSONString().getBytes(StandardCharsets.UTF_8);
        exchange.getResponseHeaders().set("Content-Type", "text/plain;charset=utf-8");
        exchange.sendResponseHeaders(200, body.length);
        try (var output = exchange.getResponseBody()) {
            output.write(body);
        }
    }
}
