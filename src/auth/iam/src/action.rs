//! The actions that a statement names.

use crate::Request;
use crate::pattern::{Pattern, Syntax};

/// The actions that AWS has in the services that the broker serves. A name that matches none of
/// them is a typing mistake, and a `Deny` with it would deny nothing.
const KNOWN: [(&str, &str); 5] = [
    (
        "sqs",
        "AddPermission CancelMessageMoveTask ChangeMessageVisibility CreateQueue DeleteMessage \
         DeleteQueue GetQueueAttributes GetQueueUrl ListDeadLetterSourceQueues \
         ListMessageMoveTasks ListQueueTags ListQueues PurgeQueue ReceiveMessage RemovePermission \
         SendMessage SetQueueAttributes StartMessageMoveTask TagQueue UntagQueue",
    ),
    (
        "sns",
        "AddPermission CheckIfPhoneNumberIsOptedOut ConfirmSubscription CreatePlatformApplication \
         CreatePlatformEndpoint CreateSMSSandboxPhoneNumber CreateTopic DeleteEndpoint \
         DeletePlatformApplication DeleteSMSSandboxPhoneNumber DeleteTopic GetDataProtectionPolicy \
         GetEndpointAttributes GetPlatformApplicationAttributes GetSMSAttributes \
         GetSMSSandboxAccountStatus GetSubscriptionAttributes GetTopicAttributes \
         ListEndpointsByPlatformApplication ListOriginationNumbers ListPhoneNumbersOptedOut \
         ListPlatformApplications ListSMSSandboxPhoneNumbers ListSubscriptions \
         ListSubscriptionsByTopic ListTagsForResource ListTopics OptInPhoneNumber Publish \
         PutDataProtectionPolicy Receive RemovePermission SetEndpointAttributes \
         SetPlatformApplicationAttributes SetSMSAttributes SetSubscriptionAttributes \
         SetTopicAttributes Subscribe TagResource Unsubscribe UntagResource \
         VerifySMSSandboxPhoneNumber",
    ),
    (
        "kinesis",
        "AcknowledgeDeadLetterQueueRecords AcknowledgeQueueRecords AddTagsToStream CreateChannel \
         CreateQueue CreateStream DecreaseStreamRetentionPeriod DeleteChannel DeleteQueue \
         DeleteResourcePolicy DeleteStream DeregisterStreamConsumer DescribeAccountSettings \
         DescribeChannel DescribeLimits DescribeQueue DescribeStream DescribeStreamConsumer \
         DescribeStreamSummary DisableEnhancedMonitoring EnableEnhancedMonitoring GetRecords \
         GetResourcePolicy GetShardIterator IncreaseStreamRetentionPeriod InjectApiError \
         ListChannels ListQueues ListShards ListStreamConsumers ListStreams ListTagsForResource \
         ListTagsForStream MergeShards PutRecord PutRecords PutResourcePolicy \
         ReceiveDeadLetterQueueRecords ReceiveQueueRecords RegisterStreamConsumer \
         RemoveTagsFromStream RestoreDeadLetterQueueRecords SplitShard StartStreamEncryption \
         StopStreamEncryption SubscribeToShard TagResource UntagResource UpdateAccountSettings \
         UpdateChannel UpdateDeadLetterQueueRecordsVisibility UpdateMaxRecordSize UpdateQueue \
         UpdateQueueRecordsVisibility UpdateShardCount UpdateStreamMode \
         UpdateStreamRecordDistributionStrategy UpdateStreamWarmThroughput",
    ),
    (
        "firehose",
        "CreateDeliveryStream DeleteDeliveryStream DescribeDeliveryStream ListDeliveryStreams \
         ListTagsForDeliveryStream PutRecord PutRecordBatch StartDeliveryStreamEncryption \
         StopDeliveryStreamEncryption TagDeliveryStream UntagDeliveryStream UpdateDestination",
    ),
    (
        "sts",
        "AssumeRole AssumeRoleWithSAML AssumeRoleWithWebIdentity DecodeAuthorizationMessage \
         GetAccessKeyInfo GetCallerIdentity GetFederationToken GetServiceBearerToken \
         GetSessionToken SetContext SetSourceIdentity TagSession",
    ),
];

/// Stored policies may be older than the check of these services' actions.
const ADDED_LATER: [&str; 2] = ["kinesis", "firehose"];

/// The one service in which a batch is an action of its own.
pub(crate) const HAS_BATCH_ACTIONS: &str = "firehose";

const SYNTAX: Syntax = Syntax { has_wildcards: true, has_variables: false, ignores_case: true };

/// Like `sqs:Get*`.
#[derive(Clone, Debug)]
pub(crate) struct Action {
    service: Pattern,
    name: Pattern,
}

impl Action {
    pub(crate) fn parse(text: &str, is_new: bool) -> Result<Action, String> {
        let lower = text.to_ascii_lowercase();
        let parts = if text == "*" { Some(("*", "*")) } else { lower.split_once(':') };
        let is_word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_graphic());
        let Some((service, name)) = parts.filter(|(one, other)| is_word(one) && is_word(other))
        else {
            return Err(format!("\"{text}\" must be * or an action like sqs:SendMessage"));
        };
        // Batches are no actions of their own, but many policies name them.
        let single = name.strip_suffix("batch").filter(|single| !single.contains(['*', '?']));
        let single = single.filter(|_| service != HAS_BATCH_ACTIONS);
        let name = Pattern::parse(single.unwrap_or(name), SYNTAX)?;
        if (is_new || !ADDED_LATER.contains(&service))
            && let Some((_, actions)) = KNOWN.iter().find(|(known, _)| *known == service)
            && !actions.split(' ').any(|action| name.matches_plain(action))
        {
            return Err(format!("\"{text}\" matches no action of {service}; check its spelling"));
        }
        Ok(Action { service: Pattern::parse(service, SYNTAX)?, name })
    }

    pub(crate) fn matches(&self, request: &Request<'_>) -> bool {
        let action = request.action_in_policies();
        self.service.matches_plain(request.service) && self.name.matches_plain(action)
    }
}
