# A delivery stream for each kind of destination, for soak_tofu.py. None gets a record.

locals {
  function = "arn:aws:lambda:eu-west-1:000000000000:function:transform:$LATEST"
}

resource "aws_kinesis_firehose_delivery_stream" "parquet" {
  name        = "parquet"
  destination = "extended_s3"
  extended_s3_configuration {
    role_arn            = var.role
    bucket_arn          = var.bucket
    buffering_size      = 64
    prefix              = "!{partitionKeyFromQuery:id}/"
    error_output_prefix = "errors/"
    custom_time_zone    = var.updated ? "Asia/Tokyo" : null
    s3_backup_mode      = "Enabled"
    s3_backup_configuration {
      role_arn   = var.role
      bucket_arn = var.bucket
    }
    cloudwatch_logging_options {
      enabled         = true
      log_group_name  = "firehose"
      log_stream_name = "parquet"
    }
    dynamic_partitioning_configuration {
      enabled = true
    }
    processing_configuration {
      enabled = true
      processors {
        type = "Lambda"
        parameters {
          parameter_name  = "LambdaArn"
          parameter_value = local.function
        }
      }
      processors {
        type = "MetadataExtraction"
        parameters {
          parameter_name  = "JsonParsingEngine"
          parameter_value = "JQ-1.6"
        }
        parameters {
          parameter_name  = "MetadataExtractionQuery"
          parameter_value = "{id:.id}"
        }
      }
    }
    data_format_conversion_configuration {
      input_format_configuration {
        deserializer {
          open_x_json_ser_de {}
        }
      }
      output_format_configuration {
        serializer {
          parquet_ser_de {}
        }
      }
      schema_configuration {
        database_name = "shop"
        table_name    = "orders"
        role_arn      = var.role
      }
    }
  }
}

resource "aws_kinesis_firehose_delivery_stream" "opensearch" {
  name        = "opensearch"
  destination = "opensearch"
  opensearch_configuration {
    cluster_endpoint = "https://127.0.0.1:9200"
    index_name       = var.updated ? "b" : "a"
    role_arn         = var.role
    s3_configuration {
      role_arn   = var.role
      bucket_arn = var.bucket
    }
  }
}

resource "aws_kinesis_firehose_delivery_stream" "elasticsearch" {
  name        = "elasticsearch"
  destination = "elasticsearch"
  elasticsearch_configuration {
    cluster_endpoint = "https://127.0.0.1:9200"
    index_name       = var.updated ? "b" : "a"
    role_arn         = var.role
    s3_configuration {
      role_arn   = var.role
      bucket_arn = var.bucket
    }
  }
}

resource "aws_kinesis_firehose_delivery_stream" "splunk" {
  name        = "splunk"
  destination = "splunk"
  # The broker describes the token with asterisks.
  lifecycle {
    ignore_changes = [splunk_configuration[0].hec_token]
  }
  splunk_configuration {
    hec_endpoint      = "https://127.0.0.1:8088"
    hec_endpoint_type = var.updated ? "Event" : "Raw"
    hec_token         = "token"
    s3_configuration {
      role_arn   = var.role
      bucket_arn = var.bucket
    }
  }
}

resource "aws_kinesis_firehose_delivery_stream" "redshift" {
  name        = "redshift"
  destination = "redshift"
  redshift_configuration {
    cluster_jdbcurl = "jdbc:redshift://127.0.0.1:5439/dev"
    username        = "loader"
    password        = "secret"
    data_table_name = var.updated ? "b" : "a"
    role_arn        = var.role
    s3_configuration {
      role_arn   = var.role
      bucket_arn = var.bucket
    }
  }
}
