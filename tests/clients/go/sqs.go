// Uses a queue with AWS's SDK for Go, which checks the MD5 of every body.
// Arguments: the endpoint and the queue's name. It panics where an answer is wrong.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal[T comparable](got, expected T) {
	if got != expected {
		panic(fmt.Sprintf("got %v, expected %v", got, expected))
	}
}

func main() {
	ctx, name := context.Background(), &os.Args[2]
	client := sqs.New(sqs.Options{
		Region:           "eu-west-1",
		Credentials:      credentials.NewStaticCredentialsProvider("test", "test", ""),
		EndpointResolver: sqs.EndpointResolverFromURL(os.Args[1]),
	})
	queue := must(client.CreateQueue(ctx, &sqs.CreateQueueInput{
		QueueName: name, Tags: map[string]string{"team": "a"},
	})).QueueUrl
	equal(must(client.ListQueueTags(ctx, &sqs.ListQueueTagsInput{QueueUrl: queue})).Tags["team"], "a")

	body := "größer <&>\r\n"
	attributes := map[string]types.MessageAttributeValue{
		"bytes": {DataType: aws.String("Binary"), BinaryValue: []byte{0, 255}},
	}
	sent := must(client.SendMessageBatch(ctx, &sqs.SendMessageBatchInput{
		QueueUrl: queue,
		Entries: []types.SendMessageBatchRequestEntry{
			{Id: aws.String("good"), MessageBody: &body, MessageAttributes: attributes},
			{Id: aws.String("bad"), MessageBody: &body, DelaySeconds: 901},
		},
	}))
	equal(*sent.Failed[0].Id, "bad")

	receive := func(count string) *string {
		message := must(client.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
			QueueUrl: queue, WaitTimeSeconds: 10, MessageAttributeNames: []string{"All"},
			AttributeNames: []types.QueueAttributeName{"All"},
		})).Messages[0]
		equal(*message.MessageId, *sent.Successful[0].MessageId)
		equal(*message.Body, body)
		equal(string(message.MessageAttributes["bytes"].BinaryValue), "\x00\xff")
		equal(message.Attributes["ApproximateReceiveCount"], count)
		return message.ReceiptHandle
	}
	must(client.ChangeMessageVisibility(ctx, &sqs.ChangeMessageVisibilityInput{
		QueueUrl: queue, ReceiptHandle: receive("1"), VisibilityTimeout: 1,
	}))
	must(client.DeleteMessage(ctx, &sqs.DeleteMessageInput{QueueUrl: queue, ReceiptHandle: receive("2")}))

	must(client.DeleteQueue(ctx, &sqs.DeleteQueueInput{QueueUrl: queue}))
	_, err := client.GetQueueUrl(ctx, &sqs.GetQueueUrlInput{QueueName: name})
	var missing *types.QueueDoesNotExist
	equal(errors.As(err, &missing), true)
}
