"""OpenTofu's AWS provider manages Kinesis and Firehose. `make soak` installs both, and runs this."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from at_rest import write_keys
from broker import Broker
from test_mqtt import api

from .objects import ROLE, settings

pytestmark = pytest.mark.soak_only

PACKAGES = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "isthmus" / "conda"
PLUGINS = PACKAGES / "terraform-provider-aws" / "plugins"

CONFIGURATION = """
variable "url" {}
variable "bucket" {}
variable "role" {}
variable "updated" { default = false }

provider "aws" {
  region                  = "eu-west-1"
  access_key              = "test"
  secret_key              = "test"
  skip_metadata_api_check = true
  endpoints {
    firehose = var.url
    iam      = var.url
    kinesis  = var.url
    sts      = var.url
  }
}

resource "aws_kinesis_stream" "trucks" {
  name                   = "trucks"
  shard_count            = var.updated ? 3 : 2
  retention_period       = var.updated ? 24 : 48
  max_record_size_in_kib = var.updated ? 2048 : 1024
  shard_level_metrics    = var.updated ? ["OutgoingBytes"] : ["IncomingBytes", "IncomingRecords"]
  encryption_type        = var.updated ? "NONE" : "KMS"
  kms_key_id             = var.updated ? null : "alias/aws/kinesis"
  tags                   = var.updated ? { stage = "b" } : { stage = "a", team = "fleet" }
}

resource "aws_kinesis_stream" "clicks" {
  name        = "clicks"
  shard_count = var.updated ? 2 : null
  stream_mode_details {
    stream_mode = var.updated ? "PROVISIONED" : "ON_DEMAND"
  }
}

resource "aws_kinesis_stream_consumer" "billing" {
  name       = "billing"
  stream_arn = aws_kinesis_stream.trucks.arn
  tags       = { stage = var.updated ? "b" : "a" }
}

resource "aws_kinesis_resource_policy" "trucks" {
  resource_arn = aws_kinesis_stream.trucks.arn
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Principal = { AWS = "111111111111" }
      Action    = var.updated ? "kinesis:PutRecords" : "kinesis:PutRecord"
      Resource  = aws_kinesis_stream.trucks.arn
    }]
  })
}

resource "aws_kinesis_firehose_delivery_stream" "archive" {
  name        = "archive"
  destination = "extended_s3"
  tags        = { stage = var.updated ? "b" : "a" }
  kinesis_source_configuration {
    kinesis_stream_arn = aws_kinesis_stream.trucks.arn
    role_arn           = var.role
  }
  extended_s3_configuration {
    role_arn           = var.role
    bucket_arn         = var.bucket
    buffering_interval = var.updated ? 60 : 300
    compression_format = var.updated ? "GZIP" : "UNCOMPRESSED"
  }
}

resource "aws_kinesis_firehose_delivery_stream" "hook" {
  name        = "hook"
  destination = "http_endpoint"
  http_endpoint_configuration {
    url            = "https://127.0.0.1:8443/events"
    name           = var.updated ? "b" : "a"
    access_key     = "secret"
    role_arn       = var.role
    s3_backup_mode = "FailedDataOnly"
    s3_configuration {
      role_arn   = var.role
      bucket_arn = var.bucket
    }
  }
}
"""


@pytest.fixture(scope="module")
def broker(tmp_path_factory, s3_url, functions):
    """It has a master key, because a stream requests encryption."""
    files = tmp_path_factory.mktemp("tofu")
    with Broker(files / "data", settings(s3_url, functions.url) | write_keys(files / "key")) as started:
        yield started


def test_apply_plan_update_and_destroy(broker, url, kinesis, firehose, bucket, tmp_path):
    def tofu(*arguments):
        ran = subprocess.run([PACKAGES / "opentofu" / "bin" / "tofu", *arguments, "-no-color"],
                             cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        assert ran.returncode == 0, ran.stdout + ran.stderr
        return ran.stdout

    variables = {"url": url, "bucket": bucket.arn, "role": ROLE}
    environment = os.environ | {f"TF_VAR_{name}": value for name, value in variables.items()}
    # The package is laid out as a mirror, by the provider's address.
    [provider] = PLUGINS.glob("*/*/aws")
    source = f'aws = {{ source = "{provider.relative_to(PLUGINS)}" }}'
    (tmp_path / "providers.tf").write_text(f"terraform {{\nrequired_providers {{\n{source}\n}}\n}}\n")
    (tmp_path / "main.tf").write_text(CONFIGURATION)
    shutil.copy(Path(__file__).with_name("destinations.tf"), tmp_path)
    api(broker, "PUT", "table-schemas/%2F/shop.orders", {"Columns": [{"Name": "id", "Type": "int"}]})
    tofu("init", f"-plugin-dir={PLUGINS}")
    for updated, result, shards in [("false", "11 added, 0 changed", 2), ("true", "0 added, 11 changed", 3)]:
        assert result in tofu("apply", "-auto-approve", f"-var=updated={updated}")
        tofu("plan", "-detailed-exitcode", f"-var=updated={updated}")
        summary = kinesis.describe_stream_summary(StreamName="trucks")["StreamDescriptionSummary"]
        assert (summary["OpenShardCount"], summary["ConsumerCount"]) == (shards, 1)
    tofu("destroy", "-auto-approve", "-var=updated=true")
    assert kinesis.list_streams()["StreamNames"] == []
    assert firehose.list_delivery_streams()["DeliveryStreamNames"] == []
