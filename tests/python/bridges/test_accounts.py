"""What protects the AWS account of a developer who runs `make test-aws-account`."""

import pytest

from accounts import AwsAccount


def resources(account):
    return [
        account.sqs.list_queues().get("QueueUrls", []),
        account.sns.list_topics()["Topics"],
        account.sns.list_subscriptions()["Subscriptions"],
        account.kinesis.list_streams()["StreamNames"],
        [bucket["Name"] for bucket in account.s3.list_buckets()["Buckets"]],
    ]


def test_the_variables_of_aws_tools_select_no_account():
    ambient = {"AWS_REGION": "eu-west-1", "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "s"}
    with pytest.raises(ValueError, match="ISTHMUS_TEST_AWS_ACCESS_KEY_ID"):
        AwsAccount.from_variables(ambient | {"AWS_PROFILE": "default"})


def test_a_failed_test_deletes_its_own_resources_although_one_deletion_fails(moto):
    given = {"REGION": "us-east-1", "ACCESS_KEY_ID": "a", "SECRET_ACCESS_KEY": "s", "ENDPOINT": moto}
    variables = {f"ISTHMUS_TEST_AWS_{name}": value for name, value in given.items()}

    def fill(account):
        account.topic_with_queue("", is_raw=True)
        account.stream()
        account.s3.put_object(Bucket=account.bucket(), Key="k", Body=b"b")

    def failing_test():
        with AwsAccount.from_variables(variables) as account:
            fill(account)
            account.delete_later("queue stuck", lambda: 1 / 0)
            raise TimeoutError

    with AwsAccount.from_variables(variables) as other:
        fill(other)
        before = resources(other)
        assert all(before)
        with pytest.raises(RuntimeError, match="delete the queue stuck yourself"):
            failing_test()
        assert resources(other) == before
