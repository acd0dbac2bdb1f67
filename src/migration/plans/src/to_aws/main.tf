# Written by `isthmus migrate plan-aws`. The queues and topics are in resources.json.

terraform {
  required_version = ">= 1.3"
  required_providers {
    aws = { source = "hashicorp/aws", version = ">= 6.8" }
  }
}

provider "aws" {
  region = local.plan.region
}

locals {
  plan  = jsondecode(file("${path.module}/resources.json"))
  moved = { for name, queue in local.plan.queues : name => queue if queue.source != null }
  subscriptions = merge([for name, topic in local.plan.topics : {
    for queue, attributes in topic.subscriptions :
    "${name}:${queue}" => { topic = name, queue = queue, attributes = attributes }
  }]...)
}

resource "aws_sqs_queue" "queue" {
  for_each = local.plan.queues

  name                        = each.key
  fifo_queue                  = endswith(each.key, ".fifo")
  max_message_size            = 1048576
  sqs_managed_sse_enabled     = true
  message_retention_seconds   = each.value.attributes.MessageRetentionPeriod
  visibility_timeout_seconds  = try(each.value.attributes.VisibilityTimeout, null)
  delay_seconds               = try(each.value.attributes.DelaySeconds, null)
  receive_wait_time_seconds   = try(each.value.attributes.ReceiveMessageWaitTimeSeconds, null)
  content_based_deduplication = try(each.value.attributes.ContentBasedDeduplication, null)
  deduplication_scope         = try(each.value.attributes.DeduplicationScope, null)
  fifo_throughput_limit       = try(each.value.attributes.FifoThroughputLimit, null)
  tags                        = each.value.tags

  # A later plan may choose another name or type, which would delete the queue's messages.
  lifecycle {
    prevent_destroy = true
  }
}

resource "aws_sqs_queue_redrive_policy" "queue" {
  for_each = { for name, queue in local.plan.queues : name => queue.redrive if queue.redrive != null }

  queue_url = aws_sqs_queue.queue[each.key].url
  redrive_policy = jsonencode({
    deadLetterTargetArn = aws_sqs_queue.queue[each.value.queue].arn
    maxReceiveCount     = each.value.receives
  })
}

resource "aws_sns_topic" "topic" {
  for_each = local.plan.topics

  name                        = each.key
  fifo_topic                  = endswith(each.key, ".fifo")
  content_based_deduplication = try(each.value.attributes.ContentBasedDeduplication, null)
  display_name                = try(each.value.attributes.DisplayName, null)
  tags                        = each.value.tags
}

resource "aws_sqs_queue_policy" "topics" {
  for_each = { for subscription in local.subscriptions : subscription.queue => subscription.topic... }

  queue_url = aws_sqs_queue.queue[each.key].url
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = { Service = "sns.amazonaws.com" }
      Action    = "sqs:SendMessage"
      Resource  = aws_sqs_queue.queue[each.key].arn
      Condition = { ArnEquals = { "aws:SourceArn" = [for name in each.value : aws_sns_topic.topic[name].arn] } }
    }]
  })
}

resource "aws_sns_topic_subscription" "queue" {
  for_each   = local.subscriptions
  depends_on = [aws_sqs_queue_policy.topics]

  topic_arn            = aws_sns_topic.topic[each.value.topic].arn
  protocol             = "sqs"
  endpoint             = aws_sqs_queue.queue[each.value.queue].arn
  raw_message_delivery = try(each.value.attributes.RawMessageDelivery, null)
  filter_policy        = try(each.value.attributes.FilterPolicy, null)
  filter_policy_scope  = can(each.value.attributes.FilterPolicy) ? try(each.value.attributes.FilterPolicyScope, null) : null
}

# For bodies that exceed SQS's size limit.
resource "aws_s3_bucket" "bodies" {
  count = anytrue([for queue in local.moved : queue.large_messages]) ? 1 : 0

  bucket_prefix = "isthmus-bodies-"

  lifecycle {
    prevent_destroy = true
  }
}

resource "aws_s3_bucket_lifecycle_configuration" "bodies" {
  count = length(aws_s3_bucket.bodies)

  bucket = aws_s3_bucket.bodies[0].id
  rule {
    id     = "expire"
    status = "Enabled"
    filter {}
    # Longer than the retention of a queue and its dead-letter queue together.
    expiration {
      days = 29
    }
  }
}

locals {
  actions = {
    move = {
      sqs = ["sqs:GetQueueAttributes", "sqs:SendMessage"]
      s3  = ["s3:PutObject"]
    }
    rollback = {
      sqs = ["sqs:GetQueueAttributes", "sqs:ReceiveMessage", "sqs:DeleteMessage", "sqs:ChangeMessageVisibility"]
      s3  = ["s3:GetObject"]
    }
  }
}

resource "aws_iam_policy" "broker" {
  # A policy has at most 6,144 characters, which is enough for 40 queues.
  for_each = merge([for purpose, actions in local.actions : {
    for index, queues in chunklist(keys(local.moved), 40) :
    "${purpose}-${index + 1}" => { actions = actions, queues = queues }
  }]...)

  name_prefix = "isthmus-${each.key}-"
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = concat(
      [{ Effect = "Allow", Action = each.value.actions.sqs, Resource = [for name in each.value.queues : aws_sqs_queue.queue[name].arn] }],
      [for bucket in aws_s3_bucket.bodies : { Effect = "Allow", Action = each.value.actions.s3, Resource = ["${bucket.arn}/*"] }],
    )
  })
}

output "policies" {
  description = "Attach these to the broker's role or user."
  value       = { for name, policy in aws_iam_policy.broker : name => policy.arn }
}

output "grant" {
  description = "Add this to the configuration file of each node."
  value       = <<-TOML
    [[bridge_grants]]
    vhosts = ${jsonencode([local.plan.vhost])}
    credentials = "default"
    resources = ${jsonencode(concat([for name in keys(local.moved) : aws_sqs_queue.queue[name].url], [for bucket in aws_s3_bucket.bodies : "s3://${bucket.id}"]))}
    receive = true
  TOML
}

output "moves" {
  description = "The file for `isthmus migrate move --to`."
  value = {
    vhost = local.plan.vhost
    queues = { for name, queue in local.moved : queue.source => {
      url = aws_sqs_queue.queue[name].url
      options = merge(
        { "aws-region" = local.plan.region },
        { for bucket in aws_s3_bucket.bodies : "aws-bucket" => bucket.id if queue.large_messages },
        queue.options,
      )
    } }
  }
}

output "topics" {
  description = "For producers that move to SNS."
  value       = { for name, topic in aws_sns_topic.topic : name => topic.arn }
}
