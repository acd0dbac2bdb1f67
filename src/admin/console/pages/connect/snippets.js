// Short programs that connect, send a message and receive it.

/**
 * @typedef {object} Snippet
 * @property {string} label
 * @property {string} listener
 * @property {number} port the listener's usual port
 * @property {string} install
 * @property {string} run
 * @property {(host: string, port: number, user: string) => string} text
 */

/** A string of Python, JavaScript and Java. @param {string} text */
const quoted = (text) => JSON.stringify(text)

/** A host in a URL: an IPv6 address needs brackets. @param {string} host */
const inUrl = (host) => host.replace(/^[^[].*:.*/, '[$&]')

/** A word of a shell. @param {string} text */
const word = (text) => `'${text.replaceAll("'", "'\\''")}'`

/** @type {Record<string, Snippet>} */
export const SNIPPETS = {
  'python-amqp': {
    label: 'Python, AMQP 0-9-1 (pika)', listener: 'amqp', port: 5672, install: 'pip install pika',
    run: 'python hello.py',
    text: (host, port, user) => `import getpass, pika

login = pika.PlainCredentials(${quoted(user)}, getpass.getpass())
connection = pika.BlockingConnection(pika.ConnectionParameters(${quoted(host)}, ${port}, credentials=login))
channel = connection.channel()
channel.queue_declare("hello", durable=True)
channel.basic_publish("", "hello", b"Hello, Isthmus")
for method, properties, body in channel.consume("hello"):
    print(body.decode())
    channel.basic_ack(method.delivery_tag)
`,
  },
  'node-amqp': {
    label: 'Node.js, AMQP 0-9-1 (amqplib)', listener: 'amqp', port: 5672, install: 'npm install amqplib',
    run: 'read -rs PASSWORD; export PASSWORD; node hello.mjs',
    text: (host, port, user) => `import amqplib from 'amqplib'

const connection = await amqplib.connect({ hostname: ${quoted(host)}, port: ${port},
  username: ${quoted(user)}, password: process.env.PASSWORD })
const channel = await connection.createChannel()
await channel.assertQueue('hello')
channel.sendToQueue('hello', Buffer.from('Hello, Isthmus'))
await channel.consume('hello', (message) => {
  console.log(message.content.toString())
  channel.ack(message)
})
`,
  },
  'python-amqp10': {
    label: 'Python, AMQP 1.0 (Qpid Proton)', listener: 'amqp', port: 5672,
    install: 'pip install python-qpid-proton', run: 'python hello.py',
    text: (host, port, user) => `import getpass, proton.utils

connection = proton.utils.BlockingConnection(${quoted(`amqp://${inUrl(host)}:${port}`)},
    user=${quoted(user)}, password=getpass.getpass(), allow_insecure_mechs=True)
connection.create_sender("hello").send(proton.Message("Hello, Isthmus", durable=True))
receiver = connection.create_receiver("hello")
while True:
    print(receiver.receive(timeout=None).body)
    receiver.accept()
`,
  },
  'node-amqp10': {
    label: 'Node.js, AMQP 1.0 (rhea)', listener: 'amqp', port: 5672, install: 'npm install rhea',
    run: 'read -rs PASSWORD; export PASSWORD; node hello.mjs',
    text: (host, port, user) => `import rhea from 'rhea'

const connection = rhea.connect({ host: ${quoted(host)}, port: ${port},
  username: ${quoted(user)}, password: process.env.PASSWORD })
connection.open_sender('hello').send({ body: 'Hello, Isthmus', durable: true })
connection.open_receiver('hello').on('message', ({ message }) => console.log(message.body))
`,
  },
  'java-jms': {
    label: 'Java, JMS over OpenWire (activemq-client)', listener: 'any', port: 61616,
    install: 'apt install default-jdk-headless libactivemq-java libgeronimo-jms-1.1-spec-java',
    run: 'read -rs PASSWORD; export PASSWORD; java -cp "$(printf /usr/share/java/%s.jar: activemq-client ' +
      'geronimo-jms_1.1_spec geronimo-j2ee-management-1.1-spec hawtbuf slf4j-api slf4j-nop)" Hello.java',
    text: (host, port, user) => `import javax.jms.*;
import org.apache.activemq.ActiveMQConnectionFactory;

class Hello {
    public static void main(String[] arguments) throws JMSException {
        var factory = new ActiveMQConnectionFactory(${quoted(`tcp://${inUrl(host)}:${port}`)});
        Connection connection = factory.createConnection(${quoted(user)}, System.getenv("PASSWORD"));
        connection.start();
        Session session = connection.createSession(false, Session.AUTO_ACKNOWLEDGE);
        Queue queue = session.createQueue("hello");
        session.createProducer(queue).send(session.createTextMessage("Hello, Isthmus"));
        MessageConsumer consumer = session.createConsumer(queue);
        while (true) {
            Message message = consumer.receive();
            System.out.println(message instanceof TextMessage text ? text.getText() : message);
        }
    }
}
`,
  },
  'python-mqtt': {
    label: 'Python, MQTT 5 (paho-mqtt)', listener: 'mqtt', port: 1883, install: 'pip install paho-mqtt',
    run: 'python hello.py',
    text: (host, port, user) => `import getpass, paho.mqtt.client as mqtt

client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, protocol=mqtt.MQTTv5)
client.username_pw_set(${quoted(user)}, getpass.getpass())
client.on_connect = lambda *_: client.subscribe("hello")
client.on_subscribe = lambda *_: client.publish("hello", "Hello, Isthmus")
client.on_message = lambda client, data, message: print(message.payload.decode())
client.connect(${quoted(host)}, ${port})
client.loop_forever()
`,
  },
  'shell-mqtt': {
    label: 'Shell, MQTT (mosquitto-clients)', listener: 'mqtt', port: 1883,
    install: 'apt install mosquitto-clients', run: 'bash hello.sh',
    text: (host, port, user) => `read -rsp 'Password: ' password; echo
to=(-h ${word(host)} -p ${port} -u ${word(user)} -P "$password" -t hello)
mosquitto_pub "\${to[@]}" -r -m 'Hello, Isthmus'
mosquitto_sub "\${to[@]}"
`,
  },
  'python-stomp': {
    label: 'Python, STOMP (stomp.py)', listener: 'stomp', port: 61613, install: 'pip install stomp.py',
    run: 'python hello.py',
    text: (host, port, user) => `import getpass, stomp

class Print(stomp.ConnectionListener):
    def on_message(self, frame):
        print(frame.body)

connection = stomp.Connection([(${quoted(host)}, ${port})])
connection.set_listener("", Print())
connection.connect(${quoted(user)}, getpass.getpass(), wait=True)
connection.subscribe("/queue/hello", id="1")
connection.send("/queue/hello", "Hello, Isthmus")
input("Enter ends the program.\\n")
`,
  },
}
