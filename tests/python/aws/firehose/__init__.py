"""Tests of Firehose. They build on the fixtures and clients of the SQS tests."""
