// Short programs for SQS and SNS. They sign with the access key in their environment.

import { inUrl, quoted, word } from './snippets.js'

/** @typedef {import('./snippets.js').Snippet} Snippet */

const KEY = 'AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test'

/** The account of the default virtual host, which an endpoint need not name. */
export const DEFAULT_ACCOUNT = '000000000000'

/** @param {import('./snippets.js').Target} target */
const endpoint = ({ host, port, account }) => `http://${inUrl(host)}:${port}${account === DEFAULT_ACCOUNT ? '' : `/${account}`}`

/** @param {'sqs' | 'sns'} protocol @param {string} send @returns {Snippet} */
const python = (protocol, send) => ({
  protocol, label: 'Python (boto3)', file: 'hello.py', install: 'pip install boto3', run: `${KEY} python hello.py`,
  text: (target) => `import boto3

broker = {"endpoint_url": ${quoted(endpoint(target))}, "region_name": "us-east-1"}
queue = boto3.resource("sqs", **broker).create_queue(QueueName="hello")
${send}
while True:
    for message in queue.receive_messages(WaitTimeSeconds=20):
        print(message.body)
        message.delete()
`,
})

/** @param {'sqs' | 'sns'} protocol @param {string} send @returns {Snippet} */
const javascript = (protocol, send) => ({
  protocol, label: 'Node.js (AWS SDK)', file: 'hello.mjs', run: `${KEY} node hello.mjs`,
  install: `npm install @aws-sdk/client-sqs${protocol === 'sns' ? ' @aws-sdk/client-sns' : ''}`,
  text: (target) => `${protocol === 'sns' ? "import { SNS } from '@aws-sdk/client-sns'\n" : ''
  }import { SQS } from '@aws-sdk/client-sqs'

const broker = { endpoint: ${quoted(endpoint(target))}, region: 'us-east-1' }
const sqs = new SQS(broker)
const { QueueUrl } = await sqs.createQueue({ QueueName: 'hello' })
${send}
while (true) {
  const { Messages = [] } = await sqs.receiveMessage({ QueueUrl, WaitTimeSeconds: 20 })
  for (const { Body, ReceiptHandle } of Messages) {
    console.log(Body)
    await sqs.deleteMessage({ QueueUrl, ReceiptHandle })
  }
}
`,
})

/** @param {'sqs' | 'sns'} protocol @param {string} send @returns {Snippet} */
const shell = (protocol, send) => ({
  protocol, label: 'Shell (AWS CLI)', file: 'hello.sh', install: 'pip install awscli', run: `${KEY} bash hello.sh`,
  text: (target) => `set -e
broker=(--endpoint-url ${word(endpoint(target))} --region us-east-1 --output text)
queue=$(aws "\${broker[@]}" sqs create-queue --queue-name hello)
${send}
while true; do
  aws "\${broker[@]}" sqs receive-message --queue-url "$queue" --wait-time-seconds 20 \\
    --query '(Messages || \`[]\`)[].[ReceiptHandle, Body]' | while read -r receipt body; do
    echo "$body"
    aws "\${broker[@]}" sqs delete-message --queue-url "$queue" --receipt-handle="$receipt"
  done
done
`,
})

/** @type {Record<string, Snippet>} */
export const AWS_SNIPPETS = {
  'python-sqs': python('sqs', 'queue.send_message(MessageBody="Hello, Isthmus")'),
  'node-sqs': javascript('sqs', "await sqs.sendMessage({ QueueUrl, MessageBody: 'Hello, Isthmus' })"),
  'shell-sqs': shell('sqs', `aws "\${broker[@]}" sqs send-message --queue-url "$queue" --message-body 'Hello, Isthmus' \\
  --query MessageId`),
  'python-sns': python('sns', `topic = boto3.resource("sns", **broker).create_topic(Name="greetings")
topic.subscribe(Protocol="sqs", Endpoint=queue.attributes["QueueArn"],
    Attributes={"RawMessageDelivery": "true"})
topic.publish(Message="Hello, Isthmus")`),
  'node-sns': javascript('sns', `const { Attributes } = await sqs.getQueueAttributes({ QueueUrl, AttributeNames: ['QueueArn'] })
const sns = new SNS(broker)
const { TopicArn } = await sns.createTopic({ Name: 'greetings' })
await sns.subscribe({ TopicArn, Protocol: 'sqs', Endpoint: Attributes.QueueArn,
  Attributes: { RawMessageDelivery: 'true' } })
await sns.publish({ TopicArn, Message: 'Hello, Isthmus' })`),
  'shell-sns': shell('sns', `arn=$(aws "\${broker[@]}" sqs get-queue-attributes --queue-url "$queue" \\
  --attribute-names QueueArn --query Attributes.QueueArn)
topic=$(aws "\${broker[@]}" sns create-topic --name greetings)
aws "\${broker[@]}" sns subscribe --topic-arn "$topic" --protocol sqs \\
  --notification-endpoint "$arn" --attributes RawMessageDelivery=true
aws "\${broker[@]}" sns publish --topic-arn "$topic" --message 'Hello, Isthmus'`),
}
