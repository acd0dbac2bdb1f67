// Short programs that connect, send a message and receive it.

/** @typedef {{ host: string, port: number, user: string, vhost: string, account: string }} Target */

/**
 * @typedef {object} Snippet
 * @property {string} protocol a key of `PROTOCOLS`
 * @property {string} label the language and the library
 * @property {string} file
 * @property {string} install
 * @property {string} run
 * @property {(target: Target) => string} text
 */

/** @type {Record<string, { label: string, listener: string, port: number }>} with the default port of each */
export const PROTOCOLS = {
  amqp091: { label: 'AMQP 0-9-1', listener: 'amqp', port: 5672 },
  amqp10: { label: 'AMQP 1.0', listener: 'amqp', port: 5672 },
  mqtt: { label: 'MQTT', listener: 'mqtt', port: 1883 },
  stomp: { label: 'STOMP', listener: 'stomp', port: 61613 },
  openwire: { label: 'OpenWire', listener: 'any', port: 61616 },
  stream: { label: 'Stream protocol', listener: 'stream', port: 5552 },
  sqs: { label: 'SQS', listener: 'aws', port: 4566 },
  sns: { label: 'SNS', listener: 'aws', port: 4566 },
}

/** A string of Python, JavaScript and Java. @param {string} text */
export const quoted = (text) => JSON.stringify(text)

/** A host in a URL: an IPv6 address needs brackets. @param {string} host */
export const inUrl = (host) => host.replace(/^[^[].*:.*/, '[$&]')

/** A word of a shell. @param {string} text */
export const word = (text) => `'${text.replaceAll("'", "'\\''")}'`

/** @param {string} factory @param {string} url @param {string} user */
const jmsProgram = (factory, url, user) => `class Hello {
    public static void main(String[] arguments) throws JMSException {
        var factory = new ${factory}(${quoted(url)});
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
`

/** @type {Record<string, Snippet>} */
export const SNIPPETS = {
  'python-amqp': {
    protocol: 'amqp091', label: 'Python (pika)', file: 'hello.py', install: 'pip install pika',
    run: 'python hello.py',
    text: ({ host, port, user, vhost }) => `import getpass, pika

login = pika.PlainCredentials(${quoted(user)}, getpass.getpass())
connection = pika.BlockingConnection(pika.ConnectionParameters(${quoted(host)}, ${port},
    virtual_host=${quoted(vhost)}, credentials=login))
channel = connection.channel()
channel.queue_declare("hello", durable=True)
channel.basic_publish("", "hello", b"Hello, Isthmus")
for method, properties, body in channel.consume("hello"):
    print(body.decode())
    channel.basic_ack(method.delivery_tag)
`,
  },
  'node-amqp': {
    protocol: 'amqp091', label: 'Node.js (amqplib)', file: 'hello.mjs', install: 'npm install amqplib',
    run: 'read -rs PASSWORD; export PASSWORD; node hello.mjs',
    text: ({ host, port, user, vhost }) => `import amqplib from 'amqplib'

const connection = await amqplib.connect({ hostname: ${quoted(host)}, port: ${port}, vhost: ${quoted(vhost.replaceAll('%', '%25'))},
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
    protocol: 'amqp10', label: 'Python (Qpid Proton)', file: 'hello.py',
    install: 'pip install python-qpid-proton', run: 'python hello.py',
    text: ({ host, port, user, vhost }) => `import getpass, proton.utils

connection = proton.utils.BlockingConnection(${quoted(`amqp://${inUrl(host)}:${port}`)}, virtual_host=${quoted(`vhost:${vhost}`)},
    user=${quoted(user)}, password=getpass.getpass(), allow_insecure_mechs=True)
connection.create_sender("hello").send(proton.Message("Hello, Isthmus", durable=True))
receiver = connection.create_receiver("hello")
while True:
    print(receiver.receive(timeout=None).body)
    receiver.accept()
`,
  },
  'node-amqp10': {
    protocol: 'amqp10', label: 'Node.js (rhea)', file: 'hello.mjs', install: 'npm install rhea',
    run: 'read -rs PASSWORD; export PASSWORD; node hello.mjs',
    text: ({ host, port, user, vhost }) => `import rhea from 'rhea'

const connection = rhea.connect({ host: ${quoted(host)}, port: ${port}, hostname: ${quoted(`vhost:${vhost}`)},
  username: ${quoted(user)}, password: process.env.PASSWORD })
connection.open_sender('hello').send({ body: 'Hello, Isthmus', durable: true })
connection.open_receiver('hello').on('message', ({ message }) => console.log(message.body))
`,
  },
  'java-jms': {
    protocol: 'openwire', label: 'Java JMS (ActiveMQ client)', file: 'Hello.java',
    install: 'apt install default-jdk-headless libactivemq-java libgeronimo-jms-1.1-spec-java',
    run: 'read -rs PASSWORD; export PASSWORD; java -cp "$(printf /usr/share/java/%s.jar: activemq-client ' +
      'geronimo-jms_1.1_spec geronimo-j2ee-management-1.1-spec hawtbuf slf4j-api slf4j-nop)" Hello.java',
    text: ({ host, port, user, vhost }) => `import javax.jms.*;
import org.apache.activemq.ActiveMQConnectionFactory;

${jmsProgram('ActiveMQConnectionFactory', `tcp://${inUrl(host)}:${port}`, `${vhost}:${user}`)}`,
  },
  'java-amqp10': {
    protocol: 'amqp10', label: 'Java JMS (Qpid JMS)', file: 'Hello.java', install: 'pip install jbang',
    run: 'read -rs PASSWORD; export PASSWORD; jbang Hello.java',
    text: ({ host, port, user, vhost }) => `//JAVA 17+
//DEPS org.apache.qpid:qpid-jms-client:2.6.1
import jakarta.jms.*;
import org.apache.qpid.jms.JmsConnectionFactory;

${jmsProgram('JmsConnectionFactory', `amqp://${inUrl(host)}:${port}?amqp.vhost=vhost:${encodeURIComponent(vhost)}`, user)}`,
  },
  'python-mqtt': {
    protocol: 'mqtt', label: 'Python (paho-mqtt)', file: 'hello.py', install: 'pip install paho-mqtt',
    run: 'python hello.py',
    text: ({ host, port, user, vhost }) => `import getpass, paho.mqtt.client as mqtt

client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, protocol=mqtt.MQTTv5)
client.username_pw_set(${quoted(`${vhost}:${user}`)}, getpass.getpass())  # VHOST:USER
client.on_connect = lambda *_: client.subscribe("hello")
client.on_subscribe = lambda *_: client.publish("hello", "Hello, Isthmus")
client.on_message = lambda client, data, message: print(message.payload.decode())
client.connect(${quoted(host)}, ${port})
client.loop_forever()
`,
  },
  'shell-mqtt': {
    protocol: 'mqtt', label: 'Shell (mosquitto-clients)', file: 'hello.sh',
    install: 'apt install mosquitto-clients', run: 'bash hello.sh',
    text: ({ host, port, user, vhost }) => `read -rsp 'Password: ' password; echo
to=(-h ${word(host)} -p ${port} -u ${word(`${vhost}:${user}`)} -P "$password" -t hello)
mosquitto_pub "\${to[@]}" -r -m 'Hello, Isthmus'
mosquitto_sub "\${to[@]}"
`,
  },
  'python-stomp': {
    protocol: 'stomp', label: 'Python (stomp.py)', file: 'hello.py', install: 'pip install stomp.py',
    run: 'python hello.py',
    text: ({ host, port, user, vhost }) => `import getpass, stomp

class Print(stomp.ConnectionListener):
    def on_message(self, frame):
        print(frame.body)

connection = stomp.Connection([(${quoted(host)}, ${port})], vhost=${quoted(vhost)})
connection.set_listener("", Print())
connection.connect(${quoted(user)}, getpass.getpass(), wait=True)
connection.subscribe("/queue/hello", id="1")
connection.send("/queue/hello", "Hello, Isthmus")
input("Press Enter to quit.\\n")
`,
  },
  'python-stream': {
    protocol: 'stream', label: 'Python (rstream)', file: 'hello.py', install: 'pip install rstream',
    run: 'python hello.py',
    text: ({ host, port, user, vhost }) => `import asyncio, getpass, rstream

broker = {"host": ${quoted(host)}, "port": ${port}, "vhost": ${quoted(vhost)},
    "username": ${quoted(user)}, "password": getpass.getpass()}

async def main():
    async with rstream.Producer(**broker) as producer:
        await producer.create_stream("hello-stream", {"max-age": "1D"}, exists_ok=True)
        await producer.send_wait("hello-stream", rstream.AMQPMessage(body=b"Hello, Isthmus"))
    async with rstream.Consumer(**broker) as consumer:
        await consumer.subscribe("hello-stream", lambda message, context: print(message.body.decode()),
            decoder=rstream.amqp_decoder)
        await consumer.run()

asyncio.run(main())
`,
  },
}
