"""Tests of Firehose."""
