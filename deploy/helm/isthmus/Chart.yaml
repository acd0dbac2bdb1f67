apiVersion: v2
name: isthmus
description: A message broker for AMQP, MQTT, STOMP, OpenWire, SQS, SNS and Kinesis
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.25.0-0"
