apiVersion: v2
name: isthmus
description: A message broker for AMQP, MQTT, STOMP, OpenWire, SQS, SNS and Kinesis
type: application
version: 0.6.0-dev
appVersion: 0.6.0-dev
kubeVersion: ">=1.25.0-0"
